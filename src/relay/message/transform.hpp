// What the lanes exchange with a transform, a user's SQL function that makes the body of a message. Plain C++.
#pragma once

#include "base/option_error.hpp"
#include "relay/message/options.hpp"

namespace outbox::relay {

// Lanes offer about this many calls at a time.
inline constexpr std::size_t transform_batch = 256;
// Of the results for one event.
inline constexpr std::size_t max_transform_results = 1000;
inline constexpr std::size_t max_transform_bytes = 16 << 20;

struct TransformCall {
    const HandlerOptions *transform;
    std::string_view envelope;    // UTF-8
    std::string_view destination; // in the database's encoding
};

struct TransformFailure {
    // unusable: the function, its role or a privilege is missing. unfit: no transform can take this event.
    enum class Kind { error, timeout, unusable, unfit };
    Kind kind;
    std::string error; // UTF-8; base/handler_error.hpp
    std::string hint;
};

// Ends the session of a lane whose transform is unusable.
struct UnusableTransform : OptionError {
    explicit UnusableTransform(const TransformFailure &failure) : OptionError(failure.error, failure.hint) {}
};

// The calls run in order until one fails or time is up. The remaining calls were not made.
struct TransformResults {
    std::vector<std::vector<std::string>> bodies; // UTF-8, for each of the first calls; none skips the event
    std::optional<TransformFailure> failure;      // of the next call
};

} // namespace outbox::relay

// What an inbox receives from its queue, and what it answers.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

namespace outbox::transport {

struct Receipt {
    std::uint64_t tag = 0;
    bool rejected = false; // for the queue's dead-letter exchange
};

// All text is as the producer sent it, in any encoding.
struct Incoming {
    std::uint64_t tag = 0;
    bool redelivered = false;
    std::string routing_key;
    std::string message_id;
    std::string type;
    std::string content_type;
    std::string content_encoding;
    std::uint64_t timestamp = 0;
    std::vector<std::pair<std::string, std::string>> headers; // those with scalar values
    bool lacks_properties = false;                            // they were invalid or too large
    std::uint64_t size = 0;
    std::string body; // only its start if `size` exceeds the target's max_message_size

    bool oversized() const { return body.size() < size; }
    // Only the broker has all of it.
    bool is_incomplete() const { return oversized() || lacks_properties; }
    // Roughly, in memory.
    std::size_t bytes() const
    {
        std::size_t total = body.size();
        for (const auto &[name, value] : headers)
            total += sizeof(headers.front()) + name.size() + value.size();
        return total;
    }
};

} // namespace outbox::transport

// What an error of SQS means for the relay. The same codes occur for a whole request and for one entry of a batch.
#pragma once

#include "base/option_grammar.hpp"

#include <string>

namespace outbox::transport::sqs {

struct Failure {
    enum class Cause : std::uint8_t {
        throttled,
        temporary, // a fault within SQS
        queue_missing,
        queue_denied,
        content, // SQS will never accept the message, or one of the batch
        invalid, // a parameter of the message or batch, which may not be the message's fault
        unknown, // including an invalid signature or key, and no response at all
    };
    Cause cause;
    std::string text; // without secrets

    bool concerns_queue() const { return cause == Cause::queue_missing || cause == Cause::queue_denied; }
    bool concerns_message() const { return cause == Cause::content || cause == Cause::invalid; }
};

// code: such as "com.amazonaws.sqs#QueueDoesNotExist", "AccessDeniedException" or "KMS.ThrottlingException".
// status: that of the response, or its equivalent for an entry.
inline Failure::Cause cause_of(std::string_view code, std::string_view message, int status)
{
    using enum Failure::Cause;
    code.remove_prefix(code.find('#') + 1);
    if (constexpr std::string_view prefix = "AWS.SimpleQueueService."; code.starts_with(prefix))
        code.remove_prefix(prefix.size());
    if (constexpr std::string_view suffix = "Exception"; code.ends_with(suffix))
        code.remove_suffix(suffix.size());

    if (status == 429 || code.find("Throttl") != std::string_view::npos)
        return throttled;
    if (relay::is_one_of(code, {"QueueDoesNotExist", "NonExistentQueue"}))
        return queue_missing;
    if (relay::is_one_of(code, {"AccessDenied", "InvalidAddress", "UnsupportedOperation"}) || code.starts_with("Kms") ||
        code.starts_with("KMS."))
        return queue_denied;
    if (status == 413 || relay::is_one_of(code, {"BatchRequestTooLong", "InvalidMessageContents"}))
        return content;
    if (relay::is_one_of(code, {"InvalidParameterValue", "InvalidAttributeValue", "MissingParameter"}))
        // Only the text says that a message exceeds the queue's maximum. The second one is ElasticMQ's.
        return message.find("must be shorter") != std::string_view::npos || message == "MessageTooLong" ? content
                                                                                                        : invalid;
    return status >= 500 ? temporary : unknown;
}

} // namespace outbox::transport::sqs

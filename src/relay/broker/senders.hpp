// Gives a lane its senders, and sees to it that none outlives the lane's lock.
#pragma once

#include "transport/remote/sender_link.hpp"

namespace outbox::relay {

// Throws SenderError if the module is not installed.
transport::remote::SenderConfig sender_config(const std::string &module);
transport::remote::SenderConfig inbox_sender_config();

} // namespace outbox::relay

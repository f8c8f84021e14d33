// User and password of the broker where they are not in its URL: in a file, or printed by a command. They are read for
// every connection, so a rotated password heals by itself. They are never part of an error.
#pragma once

#include "pg/postgres.hpp"
#include "relay/broker/credentials_text.hpp"
#include "transport/amqp/amqp_url.hpp"

#include <chrono>
#include <functional>
#include <string>

namespace outbox::relay {

// The content of the file, or the output of the command: valid UTF-8, without a byte order mark. Needs no transaction.
// Throws OptionError, and what `attend` throws, which is called while the command runs.
std::string read_credentials_text(
    const CredentialsSource &source, std::chrono::steady_clock::time_point deadline,
    const std::function<void()> &attend = [] {});

// Puts them into the URL. Throws OptionError.
void read_credentials(const CredentialsSource &source, std::chrono::steady_clock::time_point deadline,
                      transport::AmqpUrl *url);

} // namespace outbox::relay

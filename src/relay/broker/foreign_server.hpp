// A foreign server of the wrapper outbox_relay as a relay's broker, with the credentials of a user mapping: that of the
// extension's owner, for whom relays work, or else that of PUBLIC (C++ regime, inside a transaction).
#pragma once

#include "relay/broker/server_options.hpp"

#include <cstdint>
#include <string>

namespace outbox::relay {

// Throws OptionError if there is no such server, or nobody to log in as; pg::Error.
ServerOptions load_server(const std::string &name, const transport::Tls &tls);

// Whoever gives a relay a broker must have USAGE on the server. Throws pg::Error.
const Protocol &require_server(const std::string &name);

} // namespace outbox::relay

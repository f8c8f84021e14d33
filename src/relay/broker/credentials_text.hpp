// User and password in the forms that docs/how-to/connections.md lists. Plain C++.
#pragma once

#include <string>
#include <string_view>

namespace outbox::relay {

struct Credentials {
    std::string user;
    std::string password;
};

// Where they come from; both empty: the URL or the user mapping has them.
struct CredentialsSource {
    std::string file;
    std::string command;
    std::string prefix{}; // of the names credentials_file and credentials_command in errors

    bool is_set() const { return !file.empty() || !command.empty(); }
    bool operator==(const CredentialsSource &) const = default;
};

// Throws OptionError, which quotes nothing.
Credentials parse_credentials(std::string_view text);

} // namespace outbox::relay

// User and password as two lines of text, or in .env form. Plain C++.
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

inline constexpr const char *credentials_form =
    "Give two lines, user and password; RABBITMQ_USER= and RABBITMQ_PASSWORD= lines; or a JSON object: {\"user\": ..., "
    "\"password\": ...}.";

// Lines may end with a carriage return, too; the second one needs no end. Throws OptionError, which quotes nothing.
Credentials credentials_of_lines(std::string_view text);

} // namespace outbox::relay

// JSON Schema validation, as the module "schema" provides it. All text is UTF-8. Plain C++.
#pragma once

#include <optional>
#include <string>
#include <string_view>

namespace outbox {

class Validator {
  public:
    // What the module needs from the server. Exceptions pass through the module.
    struct Host {
        bool (*matches)(const std::string &pattern, const std::string &text);
        void (*check_interrupts)();
    };

    struct Violation {
        std::string path; // such as /items/0/sku
        std::string reason;
    };

    // Throws std::exception if the schema is invalid or exceeds a limit.
    using Factory = Validator *(*)(std::string_view schema, const Host &host);

    virtual ~Validator() = default;
    virtual std::optional<Violation> validate(std::string_view document) const = 0;
};

} // namespace outbox

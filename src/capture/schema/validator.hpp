// JSON Schema validation, as the module "schema" provides it. All text is UTF-8. Plain C++.
#pragma once

#include <optional>
#include <string>
#include <string_view>

namespace outbox::schema {

class Validator {
  public:
    static constexpr std::size_t max_schema_kilobytes = 256;

    // What the module needs from the server. Exceptions pass through the module.
    struct Host {
        bool (*matches)(const std::string &pattern, const std::string &text);
        std::string (*pattern_problem)(const std::string &pattern); // empty: it is valid
        void (*check_interrupts)();
        bool is_registering; // otherwise the schema is stored, and has to load even if it is doubtful
    };

    struct Violation {
        std::string path; // such as /items/0/sku
        std::string reason;
    };

    // Throws std::exception if the schema is invalid or exceeds a limit.
    using Factory = Validator *(*)(std::string_view schema, const Host &host);

    virtual ~Validator() = default;
    virtual std::optional<Violation> validate(std::string_view document) const = 0;
    // Whether the schema has constraints beside a "$ref", which draft-07 ignores.
    virtual bool ignores_keywords() const = 0;
};

} // namespace outbox::schema

// JSON Schema validation. The validator is our own, because it runs inside the server: it has to bound its stack and
// its work, stay interruptible, and use the server's regular expressions. valijson, the library that Debian has, does
// none of that and stops at draft-07.
#include "base/module.hpp"
#include "capture/schema/compiler.hpp"

namespace outbox::schema {

namespace {

constexpr std::size_t max_payload_kilobytes = 4096;

class CompiledSchema : public Validator {
  public:
    CompiledSchema(std::string_view text, const Host &host)
        : host_(host), document_(parse(text, max_schema_kilobytes)), compiled_(document_, host)
    {
    }

    std::optional<Violation> validate(std::string_view document) const override
    try {
        const Json payload = parse(document, max_payload_kilobytes);
        Run quick(host_, false);
        if (Visit::validate(compiled_.root(), payload, quick))
            return std::nullopt;
        Run explaining(host_, true);
        Visit::validate(compiled_.root(), payload, explaining);
        const auto &[path, reason] = explaining.violation;
        return Violation{path.empty() ? "/" : path, reason};
    } catch (const std::invalid_argument &limit) {
        return Violation{"/", std::string("The payload cannot be validated, because ") + limit.what() + "."};
    }

    bool ignores_keywords() const override { return compiled_.ignores_keywords(); }

  private:
    Host host_;
    Json document_;
    Compiler compiled_;
};

} // namespace

OUTBOX_MODULE_EXPORT Validator *OUTBOX_MODULE_ENTRY(std::string_view schema, const Validator::Host &host)
{
    return new CompiledSchema(schema, host);
}

} // namespace outbox::schema

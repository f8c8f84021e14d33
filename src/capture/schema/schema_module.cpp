// JSON Schema validation with valijson.
#include "base/module.hpp"
#include "capture/schema/validator.hpp"
#include "capture/schema/schema_rewriter.hpp"

#define VALIJSON_USE_EXCEPTIONS 1 // otherwise it aborts
#include <valijson/adapters/nlohmann_json_adapter.hpp>
#include <valijson/schema.hpp>
#include <valijson/schema_parser.hpp>
#include <valijson/validator.hpp>

namespace outbox {

namespace {

using valijson::adapters::Adapter;
using valijson::adapters::NlohmannJsonAdapter;

// The type of a path differs between versions of valijson.
template <typename P>
P path_parameter(void (valijson::ValidationResults::*)(const P &, const std::string &));
using Path = decltype(path_parameter(&valijson::ValidationResults::pushError));

// Checks the depth, and makes 1.0 an integer, as draft-07 requires.
void normalize(Json &value, int depth)
{
    if (depth > max_json_depth)
        throw std::invalid_argument("it is nested more than 64 levels deep");
    if (value.is_structured())
        for (Json &member : value)
            normalize(member, depth + 1);
    else if (const double number = value.is_number_float() ? value.get<double>() : NAN;
             std::abs(number) < 0x1p53 && number == std::trunc(number))
        value = static_cast<std::int64_t>(number);
}

Json parse(std::string_view text, std::size_t max_kilobytes)
{
    if (text.size() > max_kilobytes * 1024)
        throw std::invalid_argument("it is larger than " + std::to_string(max_kilobytes) + " kB");
    Json value = Json::parse(text, nullptr, false);
    if (value.is_discarded())
        throw std::invalid_argument("it has a number that is out of range, or invalid UTF-8");
    normalize(value, 0);
    return value;
}

Validator::Violation first_violation(const valijson::ValidationResults &results)
{
    if (results.numErrors() == 0)
        return {"/", "The schema does not allow this value."};
    std::string path;
    for (const std::string &step : results.begin()->context)
        if (step.starts_with("[\"") && step.ends_with("\"]")) // newer versions quote names
            path.append("/").append(step, 2, step.size() - 4);
        else if (step.starts_with('['))
            path.append("/").append(step, 1, step.size() - 2);
    return {path.empty() ? "/" : path, results.begin()->description};
}

class OwnChecks : public valijson::constraints::PolyConstraint {
  public:
    OwnChecks(const Adapter &checks, Validator::Host host) : host_(host)
    {
        checks.applyToObject([&](const std::string &description, const Adapter &value) {
            if (value.isNumber()) {
                checks_[description] = [divisor = value.getNumber()](const Adapter &target) {
                    const double quotient = target.getNumber() / divisor; // with a tolerance, because 0.01 is not exact
                    return std::abs(quotient - std::round(quotient)) <= std::abs(quotient) * 5e-16;
                };
                return true;
            }
            host.matches(value.getString(), ""); // throws if the pattern is invalid
            checks_[description] = [host, pattern = value.getString()](const Adapter &target) {
                return !target.isString() || host.matches(pattern, target.asString());
            };
            return true;
        });
    }

    bool validate(const Adapter &target, const Path &context, valijson::ValidationResults *results) const override
    {
        host_.check_interrupts();
        if (results != nullptr && results->numErrors() > 1000) // valijson would collect them all
            throw first_violation(*results);
        const auto failed = std::ranges::find_if(checks_, [&](const auto &check) { return !check.second(target); });
        if (failed != checks_.end() && results != nullptr)
            results->pushError(context, "Value does not match " + failed->first + ".");
        return failed == checks_.end();
    }

  private:
    Constraint *cloneInto(void *memory) const override { return new (memory) OwnChecks(*this); }
    std::size_t sizeOf() const override { return sizeof(OwnChecks); }

    Validator::Host host_;
    std::map<std::string, std::function<bool(const Adapter &)>> checks_; // by description
};

class OwnChecksBuilder : public valijson::ConstraintBuilder {
  public:
    explicit OwnChecksBuilder(Validator::Host host) : host_(host) {}
    valijson::constraints::Constraint *make(const Adapter &checks) const override
    {
        return new OwnChecks(checks, host_);
    }

  private:
    Validator::Host host_;
};

class ValijsonValidator : public Validator {
  public:
    ValijsonValidator(std::string_view text, const Host &host)
    {
        const Json given = parse(text, 256);
        const Json safe = SchemaRewriter(given).rewrite(given);
        valijson::SchemaParser parser(valijson::SchemaParser::kDraft7);
        parser.addConstraintBuilder(own_checks_keyword, new OwnChecksBuilder(host));
        parser.populateSchema(NlohmannJsonAdapter(safe), schema_);
    }

    std::optional<Violation> validate(std::string_view document) const override
    {
        try {
            const Json value = parse(document, 4096);
            valijson::Validator validator(valijson::Validator::kStrongTypes);
            if (validator.validate(schema_, NlohmannJsonAdapter(value), nullptr))
                return std::nullopt;
            valijson::ValidationResults results;
            validator.validate(schema_, NlohmannJsonAdapter(value), &results);
            return first_violation(results);
        } catch (const Violation &violation) {
            return violation;
        } catch (const std::invalid_argument &limit) {
            return Violation{"/", std::string("The payload cannot be validated, because ") + limit.what() + "."};
        }
    }

  private:
    valijson::Schema schema_;
};

} // namespace

OUTBOX_MODULE_EXPORT Validator *OUTBOX_MODULE_ENTRY(std::string_view schema, const Validator::Host &host)
{
    return new ValijsonValidator(schema, host);
}

} // namespace outbox

// A compiled schema, and one run of it over a payload. Plain C++.
#pragma once

#include "capture/schema/json_values.hpp"
#include "capture/schema/validator.hpp"

#include <functional>
#include <unordered_set>

namespace outbox::schema {

class Visit;
using Check = std::function<bool(const Json &value, Visit &visit)>;

struct Node {
    std::vector<Check> checks;
    std::vector<const Node *> in_place; // the subschemas that apply to the same value
    bool needs_evaluated = false;       // for unevaluatedItems or unevaluatedProperties, whose checks come last
};

// Limits the work for one payload. References can multiply it at every level of the payload.
class Run {
  public:
    static constexpr std::int64_t max_steps = 50'000'000;
    static constexpr int max_depth = 1000;

    // Without `explain`, no violation is described.
    Run(const Validator::Host &host, bool explain) : host_(host), explain_(explain) {}

    // Throws std::invalid_argument at the limit.
    void spend(std::size_t steps)
    {
        host_.check_interrupts();
        if ((steps_ += static_cast<std::int64_t>(steps)) > max_steps)
            throw std::invalid_argument("it needs more than 50 million steps");
    }

    const Validator::Host &host() const { return host_; }
    bool explains() const { return explain_; }

    Validator::Violation violation; // the latest

  private:
    const Validator::Host &host_;
    bool explain_;
    std::int64_t steps_ = 0;
};

// One subschema at work on one value.
class Visit {
  public:
    static bool validate(const Node &node, const Json &payload, Run &run)
    {
        return Visit(run, 0, "").check(node, payload);
    }

    Run &run() const { return run_; }
    const std::string &path() const { return path_; }

    // Applies a subschema to the same value. If it matches, the members that it has evaluated count here too.
    bool apply(const Node &node, const Json &value)
    {
        Visit inner(run_, depth_ + 1, path_);
        inner.collects_ = collects_;
        const bool valid = inner.check(node, value);
        if (valid && collects_)
            evaluated_.merge(inner.evaluated_);
        return valid;
    }

    // Applies a subschema to a member or item, which `name` identifies.
    template <typename Name>
    bool descend(const Node &node, const Json &member, const Name &name)
    {
        const bool valid = test(node, member, run_.explains() ? path_ + "/" + text_of(name) : "");
        if (valid && collects_)
            evaluated_.insert(&member);
        return valid;
    }

    // Applies a subschema without counting what it evaluates.
    bool test(const Node &node, const Json &value, std::string path) const
    {
        return Visit(run_, depth_ + 1, std::move(path)).check(node, value);
    }

    bool collects() const { return collects_; }
    bool has_evaluated(const Json &member) const { return evaluated_.contains(&member); }

    // Returns false.
    template <typename... Parts>
    bool fail(const Parts &...parts) const
    {
        if (run_.explains())
            run_.violation = {path_, (std::string() + ... + text_of(parts))};
        return false;
    }

  private:
    Visit(Run &run, int depth, std::string path) : run_(run), depth_(depth), path_(std::move(path)) {}

    static std::string text_of(const char *text) { return text; }
    static std::string text_of(const std::string &text) { return text; }
    static std::string text_of(const Json &value) { return excerpt(value); }
    static std::string text_of(std::size_t number) { return std::to_string(number); }

    bool check(const Node &node, const Json &value)
    {
        if (depth_ > Run::max_depth)
            throw std::invalid_argument("it needs subschemas more than 1000 levels deep");
        run_.spend(1 + value.size());
        collects_ = collects_ || node.needs_evaluated;
        return std::ranges::all_of(node.checks, [&](const Check &each) { return each(value, *this); });
    }

    Run &run_;
    int depth_;
    std::string path_; // only if the run explains
    bool collects_ = false;
    std::unordered_set<const Json *> evaluated_;
};

} // namespace outbox::schema

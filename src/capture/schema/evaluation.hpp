// A compiled schema, and one run of it over a payload. Plain C++.
#pragma once

#include "capture/schema/json_values.hpp"
#include "capture/schema/validator.hpp"

#include <functional>
#include <vector>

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
    std::string_view path() const { return path_; }

    // Applies a subschema to the same value. If it matches, the members that it has evaluated count here too.
    bool apply(const Node &node, const Json &value)
    {
        Visit inner(run_, depth_ + 1, path_);
        inner.collects_ = collects_;
        const bool valid = inner.check(node, value);
        if (valid && collects_)
            for (std::size_t position = 0; position < inner.evaluated_.size(); position++)
                if (inner.evaluated_[position])
                    set_evaluated(position);
        return valid;
    }

    // Applies a subschema to the member or item at this position of the value. `name` is for the path.
    template <typename Name>
    bool descend(const Node &node, const Json &member, std::size_t position, const Name &name)
    {
        const bool valid = test(node, member, run_.explains() ? std::string(path_) + "/" + segment_of(name) : "");
        if (valid && collects_)
            set_evaluated(position);
        return valid;
    }

    // Applies a subschema without counting what it evaluates.
    bool test(const Node &node, const Json &value, std::string_view path) const
    {
        return Visit(run_, depth_ + 1, path).check(node, value);
    }

    bool collects() const { return collects_; }
    bool has_evaluated(std::size_t position) const { return position < evaluated_.size() && evaluated_[position]; }

    // Returns false.
    template <typename... Parts>
    bool fail(const Parts &...parts) const
    {
        if (run_.explains())
            run_.violation = {std::string(path_), (std::string() + ... + text_of(parts))};
        return false;
    }

  private:
    Visit(Run &run, int depth, std::string_view path) : run_(run), depth_(depth), path_(path) {}

    void set_evaluated(std::size_t position)
    {
        if (position >= evaluated_.size())
            evaluated_.resize(position + 1);
        evaluated_[position] = true;
    }

    // Every member below a long name has a copy of it in its path, so it is cut, between two characters.
    static std::string segment_of(const std::string &name)
    {
        std::size_t length = 200;
        if (name.size() <= length)
            return name;
        while ((static_cast<unsigned char>(name[length]) & 0xC0U) == 0x80U)
            length--;
        return name.substr(0, length) + "...";
    }
    static std::string segment_of(std::size_t index) { return std::to_string(index); }

    static std::string text_of(const char *text) { return text; }
    static std::string text_of(const std::string &text) { return text; }
    static std::string text_of(const Json &value) { return excerpt(value); }
    static std::string text_of(std::size_t number) { return std::to_string(number); }

    // If this is inlined where the value is a string, GCC 12 warns of the branch of size() for objects.
    [[gnu::noinline]] bool check(const Node &node, const Json &value)
    {
        if (depth_ > Run::max_depth)
            throw std::invalid_argument("it needs subschemas more than 1000 levels deep");
        run_.spend(1 + value.size());
        collects_ = collects_ || node.needs_evaluated;
        return std::ranges::all_of(node.checks, [&](const Check &each) { return each(value, *this); });
    }

    Run &run_;
    int depth_;
    std::string_view path_; // only if the run explains. The text belongs to an outer visit
    bool collects_ = false;
    std::vector<bool> evaluated_; // by position. One bit each, because every visit in progress has its own
};

} // namespace outbox::schema

// What a plan needs around writing values as JSON: canonical settings, and the owner's identity if a type has a cast
// that a user wrote. Most plans need neither. Server regime.
#pragma once

#include "capture/plan/plan.hpp"
#include "capture/rule/rule_context.hpp"

namespace outbox::capture {

class ValueContext {
  public:
    explicit ValueContext(const CapturePlan &plan)
        : as_owner_((plan.settings & has_user_cast) != 0),
          caller_(unlikely(as_owner_) ? enter_rule_context(plan.owner, catalog_only)
                                      : pg::Caller{.nest_level = enter_canonical_settings(plan.settings)})
    {
    }

    void leave() const
    {
        if (unlikely(as_owner_))
            pg::leave_user_code(caller_);
        else
            leave_canonical_settings(caller_.nest_level);
    }

  private:
    bool as_owner_;
    pg::Caller caller_;
};

} // namespace outbox::capture

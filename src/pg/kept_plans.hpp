// For a function that users call thousands of times in a row, and that consists of many small statements. Planning
// those takes longer than running them.
#pragma once

namespace outbox::pg {

// While this lives, select(), change() and query() keep the plan of each statement for the life of the process. So the
// statements must not contain values, or their number would have no limit.
class KeptPlans {
  public:
    KeptPlans();
    ~KeptPlans();
    KeptPlans(const KeptPlans &) = delete;
    KeptPlans &operator=(const KeptPlans &) = delete;
};

} // namespace outbox::pg

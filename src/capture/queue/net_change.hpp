// What remains of one entity's changes after equal contents have cancelled each other (entity_change.hpp). Its memory
// does not grow with the number of changes. Server regime; it lives in the current memory context.
#pragma once

#include "capture/lists/list_items.hpp"
#include "capture/queue/entity_change.hpp"

namespace outbox::capture {

// A copy of a record.
class KeptChange {
  public:
    void assign(std::string_view record);
    std::string_view record() const { return record_; }
    bool has_value() const { return record_.data() != nullptr; }
    const EntityChange *operator->() const { return &change_; }

  private:
    std::string_view record_;
    EntityChange change_{};
};

class NetChange {
  public:
    explicit NetChange(const CapturePlan &plan);

    // Takes the records of one entity, in sorted order. end() follows the last.
    void add(std::string_view record, const EntityChange &change);
    void end() { end_run(); }

    std::int64_t first_position = PG_INT64_MAX;
    KeptChange before; // these two: the entity's row, if it has a net change
    KeptChange after;
    bool has_several_rows = false; // on one of these sides
    std::span<ListEdit> list_edits;
    std::string_view key; // empty unless a list has a net change

    KeptChange last;
    KeptChange last_with_initiator;
    KeptChange last_of_row;

  private:
    void end_run();
    void end_row_version();
    void end_list_item();

    const CapturePlan &plan_;
    KeptChange run_; // the first of the consecutive records with one content
    std::int64_t run_sum_ = 0;
};

} // namespace outbox::capture

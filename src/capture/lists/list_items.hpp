// The items of an entity's lists, and their JSON.
//
// Only the current state can be read from the tables. The previous state is the current one without the items that the
// transaction added, and with those that it removed. Server regime.
#pragma once

#include "capture/lists/entity_plan.hpp"

namespace outbox::capture {

inline constexpr int max_list_items = 10'000;

// Serialized values without TOAST pointers. Equal items have equal bytes.
std::string_view serialize_values(const ColumnList &columns, const Row &row);
void restore_values(std::string_view bytes, int count, Datum *values, bool *nulls);

// The item of a row of the list's table.
std::string_view item_of(const ListPlan &list, const ListPartition &partition, TupleTableSlot *row);

// The net change of one list.
struct ListEdit {
    pg::Vector<std::string_view> added;
    pg::Vector<std::string_view> removed;
    std::size_t bytes;
    bool is_too_large; // the items are incomplete

    bool empty() const { return added.empty() && removed.empty() && !is_too_large; }
    // Copies the item. A negative count removes it, and an empty one is ignored.
    void add(std::string_view item, std::int64_t count, std::size_t payload_limit);
};

struct ListRequest {
    enum class Shown : std::uint8_t {
        current,  // a created entity
        both,     // the previous state only of the lists that changed
        previous, // a deleted entity
    };

    Shown shown;
    std::span<const ListEdit> edits; // one for each list, or none
    bool edits_are_stored;           // false in a preview, where the tables still have the previous state
    std::size_t payload_limit;
};

struct ListMembers {
    StringInfoData data; // `,"name":[...]` for each list
    StringInfoData previous;
    std::size_t size; // of their items
    // The members leave out each list that has too many items or bytes.
    const ListPlan *too_large; // the first of them; null: none
    List *omitted;             // `,"name":` for each
    std::size_t omitted_size;  // of the items that were read
};

// Reads the lists in a new snapshot. The caller has locked the entity and its tables, and entered the settings.
ListMembers read_lists(const EntityPlan &entity, const KeyValues &key, const ListRequest &request);

} // namespace outbox::capture

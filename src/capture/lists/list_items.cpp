#include "capture/lists/list_items.hpp"

#include "pg/jsonb_size.hpp"

extern "C" {
#include "utils/datum.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
}

namespace outbox::capture {

namespace {

struct Item {
    Row row; // only the columns that sort are set
    std::string_view json;
};

using Items = pg::Vector<Item>;

Row values_of(const ListPartition &partition, TupleTableSlot *row)
{
    const auto values = pg::make_array<Datum>(partition.values.size());
    const auto nulls = pg::make_array<bool>(partition.values.size());
    for (std::size_t i = 0; i < values.size(); i++)
        values[i] = slot_getattr(row, partition.values[i], &nulls[i]);
    if (unlikely(!partition.virtual_values.empty())) {
        const Row computed = partition.virtual_values.row_of(row);
        for (std::size_t i = 0; i < values.size(); i++) {
            values[i] = computed.values[partition.values[i] - 1];
            nulls[i] = computed.nulls[partition.values[i] - 1];
        }
    }
    return {.values = values.data(), .nulls = nulls.data()};
}

// Reads and writes one list of one entity.
class ListReader {
  public:
    ListReader(const ListPlan &list, std::size_t payload_limit, ListMembers *members)
        : list_(list), payload_limit_(payload_limit), members_(members)
    {
    }

    Items read(const KeyValues &key)
    {
        Items items;
        for (const ListPartition &partition : list_.partitions)
            partition.rows.for_each_row(key, [&](TupleTableSlot *row) {
                if (partition.condition == nullptr || meets(*partition.condition, row))
                    add(&items, values_of(partition, row));
                return members_->too_large == nullptr;
            });
        sort(items);
        return items;
    }

    // `items` are sorted, and so is the result.
    Items apply(const Items &items, const pg::Vector<std::string_view> &missing,
                const pg::Vector<std::string_view> &further)
    {
        const Items excluded = restore(missing);
        Items result = restore(further);
        const Item *next = excluded.begin();
        for (const Item &item : items) {
            while (next != excluded.end() && compare(*next, item) < 0)
                next++;
            if (next != excluded.end() && compare(*next, item) == 0)
                next++;
            else
                result.push_back(item);
        }
        if (result.size() > max_list_items)
            members_->too_large = &list_;
        sort(result);
        return result;
    }

    void write(StringInfo out, const Items &items) const
    {
        append_bytes(out, list_.member.data(), static_cast<int>(list_.member.size()));
        append_bytes(out, "[", 1);
        for (const Item &item : items) {
            if (&item != items.begin())
                append_bytes(out, ",", 1);
            append_bytes(out, item.json.data(), static_cast<int>(item.json.size()));
        }
        append_bytes(out, "]", 1);
    }

  private:
    bool sorts(int column) const { return OidIsValid(list_.order[column].compare.fn_oid); }

    void add(Items *items, const Row &row)
    {
        constexpr int usual_size = 64;
        StringInfoData json{.data = static_cast<char *>(palloc(usual_size)), .maxlen = usual_size};
        if (list_.has_objects)
            write_object(&json, list_.columns, row);
        else
            write_value(&json, list_.columns.columns[0], row);
        const auto kept = pg::make_array<Datum>(list_.columns.count);
        for (const Column &column : std::span(list_.columns.columns, list_.columns.count))
            if (sorts(column.index) && !row.is_null(column))
                kept[column.index] = datumCopy(row.value(column), column.by_value, column.length);
        items->push_back({.row = {.values = kept.data(), .nulls = row.nulls},
                          .json = {json.data, static_cast<std::size_t>(json.len)}});
        members_->size += json.len;
        // The sum counts both states of the lists, and changed items twice. The payload's own limit is checked later.
        if (items->size() > max_list_items || members_->size > 2 * payload_limit_)
            members_->too_large = &list_;
    }

    Items restore(const pg::Vector<std::string_view> &serialized)
    {
        Items items;
        for (const std::string_view bytes : serialized) {
            const auto values = pg::make_array<Datum>(list_.columns.count);
            const auto nulls = pg::make_array<bool>(list_.columns.count);
            restore_values(bytes, list_.columns.count, values.data(), nulls.data());
            add(&items, {.values = values.data(), .nulls = nulls.data()});
        }
        sort(items);
        return items;
    }

    // As ORDER BY does, with nulls last.
    int compare(const Item &a, const Item &b) const
    {
        for (int i = 0; i < list_.columns.count; i++) {
            if (!sorts(i) || (a.row.nulls[i] && b.row.nulls[i]))
                continue;
            if (a.row.nulls[i] || b.row.nulls[i])
                return a.row.nulls[i] ? 1 : -1;
            ItemOrder &order = list_.order[i];
            const int result =
                DatumGetInt32(FunctionCall2Coll(&order.compare, order.collation, a.row.values[i], b.row.values[i]));
            if (result != 0)
                return result;
        }
        return a.json.compare(b.json);
    }

    void sort(const Items &items)
    {
        const auto compare_items = [](const void *a, const void *b, void *self) {
            return static_cast<ListReader *>(self)->compare(*static_cast<const Item *>(a),
                                                            *static_cast<const Item *>(b));
        };
        if (items.size() > 1)
            qsort_arg(items.begin(), items.size(), sizeof(Item), compare_items, this);
    }

    const ListPlan &list_;
    std::size_t payload_limit_;
    ListMembers *members_;
};

void read_list(const ListPlan &list, const KeyValues &key, const ListEdit &edit, const ListRequest &request,
               ListMembers *members)
{
    using Shown = ListRequest::Shown;
    ListReader reader(list, request.payload_limit, members);
    Items current = reader.read(key);
    Items previous = current;
    if (edit.is_too_large) {
        members->too_large = &list;
        members->size = std::max(members->size, edit.bytes);
    }
    if (members->too_large != nullptr)
        return;
    if (!request.edits_are_stored)
        current = reader.apply(current, edit.removed, edit.added);
    if (request.shown != Shown::current && !edit.empty())
        previous = reader.apply(current, edit.added, edit.removed);
    if (members->too_large != nullptr)
        return;
    reader.write(&members->data, request.shown == Shown::previous ? previous : current);
    if (request.shown == Shown::both && !edit.empty())
        reader.write(&members->previous, previous);
}

} // namespace

std::string_view serialize_values(const ColumnList &columns, const Row &row)
{
    StringInfoData out;
    initStringInfo(&out);
    for (const Column &column : std::span(columns.columns, columns.count)) {
        const bool is_null = row.is_null(column);
        const Datum value =
            column.length == -1 && !is_null ? PointerGetDatum(PG_DETOAST_DATUM(row.value(column))) : row.value(column);
        const int size = static_cast<int>(datumEstimateSpace(value, is_null, column.by_value, column.length));
        enlargeStringInfo(&out, size);
        char *end = out.data + out.len;
        datumSerialize(value, is_null, column.by_value, column.length, &end);
        out.len += size;
    }
    return {out.data, static_cast<std::size_t>(out.len)};
}

void restore_values(std::string_view bytes, int count, Datum *values, bool *nulls)
{
    char *next = const_cast<char *>(bytes.data());
    for (int i = 0; i < count; i++)
        values[i] = datumRestore(&next, &nulls[i]);
}

std::string_view item_of(const ListPlan &list, const ListPartition &partition, TupleTableSlot *row)
{
    return serialize_values(list.columns, values_of(partition, row));
}

// A list that gained or lost more items than it may have was too large before or is too large now.
void ListEdit::add(std::string_view item, std::int64_t count, std::size_t payload_limit)
{
    pg::Vector<std::string_view> &items = count > 0 ? added : removed;
    bytes += item.size();
    is_too_large |= items.size() + std::abs(count) > max_list_items || bytes / pg::densest_text > payload_limit;
    if (is_too_large || item.empty())
        return;
    const std::string_view copy = pg::copy_of(item);
    for (std::int64_t left = std::abs(count); left > 0; left--)
        items.push_back(copy);
}

ListMembers read_lists(const EntityPlan &entity, const KeyValues &key, const ListRequest &request)
{
    ListMembers members{};
    initStringInfo(&members.data);
    initStringInfo(&members.previous);
    PushActiveSnapshot(GetLatestSnapshot());
    for (std::size_t i = 0; i < entity.lists.size(); i++) {
        const ListPlan &list = entity.lists[i];
        const std::size_t size_before = members.size;
        const ListPlan *first_omitted = std::exchange(members.too_large, nullptr);
        require_readable(entity, list);
        read_list(list, key, request.edits.empty() ? ListEdit{} : request.edits[i], request, &members);
        if (members.too_large != nullptr) {
            members.omitted = lappend(members.omitted, const_cast<char *>(list.member.data()));
            members.omitted_size += std::exchange(members.size, size_before) - size_before;
        }
        if (first_omitted != nullptr)
            members.too_large = first_omitted;
    }
    PopActiveSnapshot();
    return members;
}

} // namespace outbox::capture

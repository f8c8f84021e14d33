#include "log/write/written_events.hpp"

#include "base/key_hash.hpp"
#include "log/commit_time.hpp"
#include "log/event_kind.hpp"
#include "pg/text_view.hpp"

extern "C" {
#include "access/xact.h"
#include "mb/pg_wchar.h"
}

namespace outbox::log {

void (*on_events_committed)(std::span<const std::uint32_t>, std::span<const std::uint64_t>);

namespace {

// A list that is given up when it gets too long, so that a bulk write does not pay for it.
template <typename T>
class ShortList {
  public:
    void add(T value)
    {
        if (count_ < values_.size())
            values_[count_] = value;
        ++count_;
    }
    void give_up() { count_ = values_.size() + 1; }
    void clear() { count_ = 0; }

    bool is_unused() const { return count_ == 0; }
    bool is_given_up() const { return count_ > values_.size(); }
    std::span<const T> values() const { return {values_.data(), is_given_up() ? 0 : count_}; }

  private:
    std::array<T, 16> values_{};
    std::size_t count_ = 0;
};

// Of the current transaction. The kinds are distinct, and there is a key for each event.
ShortList<std::uint32_t> written_kinds;
ShortList<std::uint64_t> written_keys;

// An error after the commit would come too late.
void on_transaction_end(XactEvent event, void *)
{
    if (written_kinds.is_unused())
        return;
    if (event == XACT_EVENT_PRE_COMMIT)
        note_commit(GetTopFullTransactionId());
    if (event == XACT_EVENT_COMMIT && on_events_committed != nullptr)
        on_events_committed(written_kinds.values(), written_keys.values());
    if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT || event == XACT_EVENT_PREPARE) {
        written_kinds.clear();
        written_keys.clear();
    }
}

// The header of a value that is stored out of line gives a kind that no lane ignores.
void note_kind(const NewEvent &event)
{
    const std::uint32_t kind =
        kind_of(pg::view_of(event.event_type), pg::view_of(event.entity_type),
                event.initiator_type != nullptr ? pg::view_of(event.initiator_type) : default_initiator_type);
    if (std::ranges::count(written_kinds.values(), kind) == 0)
        written_kinds.add(kind);
}

// A lane hashes the key after detoasting it and converting it to UTF-8. A writer does neither.
bool is_plain_utf8(const text *value)
{
    if (value != nullptr && (VARATT_IS_EXTERNAL(value) || VARATT_IS_COMPRESSED(value)))
        return false;
    return GetDatabaseEncoding() == PG_UTF8 ||
           std::ranges::none_of(pg::view_of(value), [](char byte) { return IS_HIGHBIT_SET(byte) != 0; });
}

void note_key(const NewEvent &event, EventId id)
{
    const text *key = event.ordering_key != nullptr ? event.ordering_key : event.entity_id;
    if (key == nullptr)
        written_keys.add(static_cast<std::uint64_t>(id.value));
    else if (is_plain_utf8(event.entity_type) && is_plain_utf8(key))
        written_keys.add(key_hash(pg::view_of(event.entity_type), pg::view_of(key)));
    else
        written_keys.give_up();
}

} // namespace

void note_event_written(const NewEvent &event, EventId id)
{
    static bool registered = false;
    if (!registered) {
        RegisterXactCallback(on_transaction_end, nullptr);
        registered = true;
    }
    if (!written_kinds.is_given_up())
        note_kind(event);
    if (!written_keys.is_given_up())
        note_key(event, id);
}

void wake_lanes_of_all_keys()
{
    written_keys.give_up();
}

} // namespace outbox::log

#include "replica/source_report.hpp"

#include "pg/attempt.hpp"
#include "pg/compat.hpp"
#include "pg/encoding.hpp"
#include "pg/typed_query.hpp"
#include "pull/source_session.hpp"
#include "relay/store/parked_table.hpp"
#include "replica/publication_gaps.hpp"

extern "C" {
#include "utils/timestamp.h"
}

namespace outbox::replica {

namespace {

// A monitor must not wait long for outbox.health().
constexpr std::chrono::seconds patience{2};

// It needs a password exactly when the subscription's own worker does. That rule is new in version 16.
constexpr const char *select_subscription = R"sql(
    SELECT subslotname, subpublications, NOT rolsuper AND to_jsonb(s) @> '{"subpasswordrequired": true}'
      FROM pg_subscription AS s JOIN pg_roles AS r ON r.oid = subowner WHERE s.oid = $1 AND subslotname IS NOT NULL)sql";

// Version 16 invalidates a slot for other reasons too, and then also shows it as lost.
constexpr const char *select_usable_slot =
    "SELECT FROM pg_replication_slots WHERE slot_name = $1 AND wal_status IS DISTINCT FROM 'lost'";

// attnames is new in version 15. The value that ADD COLUMN gave to existing rows is not replicated, and Django drops
// the default afterwards, so it comes from attmissingval. Only version 18 can send generated columns.
constexpr const char *select_published_columns = R"sql(
    SELECT json_agg(json_build_object(
               'schema', nspname, 'relation', relname, 'name', attname,
               'type', format_type(atttypid, atttypmod), 'value', array_to_string(attmissingval, '')))
      FROM pg_publication_tables AS p
      JOIN pg_namespace AS n ON nspname = schemaname
      JOIN pg_class AS c ON (relnamespace, relname) = (n.oid, tablename)
      JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped
     WHERE pubname = ANY ($1::text[]) AND coalesce(to_jsonb(p) -> 'attnames' ? attname, true)
       AND (attgenerated = '' OR current_setting('server_version_num')::int >= 180000))sql";

// $1 is the result of that query.
constexpr const char *with_published = R"sql(
    WITH published AS (SELECT *, to_regclass(format('%I.%I', schema, relation)) AS target
                         FROM json_to_recordset($1::json) AS (schema text, relation text, name text, type text, value text)))sql";

constexpr const char *select_missing_columns = R"sql(
    SELECT format('ALTER TABLE %s %s;', target,
                  string_agg(DISTINCT concat(format('ADD %I %s', name, type), ' DEFAULT ' || quote_literal(value)), ', '))
      FROM published
     WHERE target IS NOT NULL AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = target AND attname = name)
     GROUP BY target ORDER BY 1)sql";

constexpr const char *select_unpublished_table = R"sql(
    SELECT srrelid::regclass FROM pg_subscription_rel
     WHERE srsubid = $2 AND srrelid NOT IN (SELECT seqrelid FROM pg_sequence)
       AND NOT EXISTS (SELECT FROM published WHERE target = srrelid) ORDER BY 1 LIMIT 1)sql";

// A json column stores the text of a jsonb value as it arrives.
constexpr const char *select_other_type = R"sql(
    SELECT format('column %I of table %s has the type %s at the source, but %s here', name, target, type, here)
      FROM published JOIN pg_attribute ON attrelid = target AND attname = name, format_type(atttypid, atttypmod) AS here
     WHERE here <> type AND (type, here) <> ('jsonb', 'json') ORDER BY 1 LIMIT 1)sql";

struct SourceState {
    bool has_slot = true;
    std::optional<std::string> columns; // JSON
    std::optional<std::vector<std::string>> gaps;
};

std::optional<SourceState> ask_source(Oid subscription)
{
    const auto rows = pg::select<std::string, std::string, bool>(select_subscription, {subscription});
    if (rows.empty())
        return std::nullopt;
    const auto &[slot, publications, requires_password] = rows.front();
    // The subscription's worker gets the same error, and health() reports that one.
    const char *connection_string = nullptr;
    auto look_up = [&] { connection_string = pg::compat::connection_string_of(subscription); };
    if (pg::call([&] { return pg::attempt(look_up); }) != nullptr || connection_string == nullptr)
        return std::nullopt;
    const auto deadline = std::chrono::steady_clock::now() + patience;
    const auto attend = [&] {
        pg::call([] { CHECK_FOR_INTERRUPTS(); });
        if (std::chrono::steady_clock::now() > deadline)
            throw pull::SourceError("the source is too slow");
    };
    const pull::SourceLogin login{
        {connection_string, {{"fallback_application_name", "outbox_relay"}, {"client_encoding", "UTF8"}}},
        requires_password};
    std::optional<SourceState> state;
    try {
        pull::SourceSession session(login, attend);
        state = SourceState{!session.select(select_usable_slot, {slot}).empty(),
                            session.select(select_published_columns, {pg::utf8(publications)}).at(0).at(0)};
        state->gaps = find_publication_gaps(subscription, publications, session);
    } catch (const pull::SourceError &) {
        return state;
    } catch (const pg::Error &error) {
        // The module libpq is optional.
        if (error.sqlstate() != ERRCODE_UNDEFINED_FILE && error.sqlstate() != ERRCODE_LOCK_NOT_AVAILABLE)
            throw;
    }
    return state;
}

// A statement that is cut off must not be run, so rows that do not fit are left for a later report.
template <std::size_t Size>
void store_rows(std::array<char, Size> &field, const char *query, const pg::Arguments &arguments)
{
    std::string text;
    for (const auto &[row] : pg::select<std::string>(std::string(with_published) + query, arguments))
        if (text.size() + 1 + row.size() < Size)
            text.append(text.empty() ? "" : " ").append(row);
    strlcpy(field.data(), text.c_str(), Size);
}

// Those that do not fit appear when others have been closed.
void store_gaps(decltype(SourceReport::gaps) &field, const std::vector<std::string> &gaps)
{
    field = {};
    std::size_t used = 0;
    for (const std::string &gap : gaps)
        if (used + gap.size() + 1 < field.size())
            used += gap.copy(&field[used], gap.size()) + 1;
}

} // namespace

bool renew_report(Oid subscription, SourceReport *report)
{
    report->made_at = GetCurrentTimestamp();
    pg::call([&] { store_report(subscription, *report); }); // so that other sessions do not ask as well
    const std::optional<SourceState> source = ask_source(subscription);
    if (!source)
        return false;
    report->has_lost_slot = !source->has_slot;
    const std::string columns = relay::in_database(source->columns.value_or("[]"));
    store_rows(report->missing_columns, select_missing_columns, {columns});
    store_rows(report->unpublished_table, select_unpublished_table, {columns, subscription});
    store_rows(report->other_type, select_other_type, {columns});
    if (source->gaps)
        store_gaps(report->gaps, *source->gaps);
    pg::call([&] { store_report(subscription, *report); });
    return source->gaps.has_value();
}

} // namespace outbox::replica

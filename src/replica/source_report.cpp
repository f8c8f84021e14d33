#include "replica/source_diagnosis.hpp"

#include "pg/encoding.hpp"
#include "pg/typed_query.hpp"
#include "pull/source_session.hpp"
#include "relay/store/parked_table.hpp"

extern "C" {
#include "utils/timestamp.h"
}

namespace outbox::replica {

namespace {

// A monitor calls outbox.health() often, and must not wait long for it.
constexpr int diagnosis_interval_ms = 10'000;
constexpr std::chrono::seconds patience{2};

constexpr const char *select_subscription = R"sql(
    SELECT subconninfo, subslotname, subpublications, NOT rolsuper
      FROM pg_subscription AS s JOIN pg_roles AS r ON r.oid = subowner WHERE s.oid = $1 AND subslotname IS NOT NULL)sql";

// Version 16 invalidates a slot for other reasons too, and then also shows it as lost.
constexpr const char *select_usable_slot =
    "SELECT FROM pg_replication_slots WHERE slot_name = $1 AND wal_status IS DISTINCT FROM 'lost'";

// attnames is new in version 15. The value that ADD COLUMN gave to existing rows is not replicated, and Django drops
// the default afterwards, so it comes from attmissingval.
constexpr const char *select_published_columns = R"sql(
    SELECT json_agg(json_build_object(
               'schema', nspname, 'relation', relname, 'name', attname,
               'definition', format_type(atttypid, atttypmod)
                             || coalesce(' DEFAULT ' || quote_literal(array_to_string(attmissingval, '')), '')))
      FROM pg_publication_tables AS p
      JOIN pg_namespace AS n ON nspname = schemaname
      JOIN pg_class AS c ON (relnamespace, relname) = (n.oid, tablename)
      JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND attgenerated = ''
     WHERE pubname = ANY ($1::text[]) AND coalesce(to_jsonb(p) -> 'attnames' ? attname, true))sql";

constexpr const char *select_missing_columns = R"sql(
    SELECT format('ALTER TABLE %s %s;', target, string_agg(DISTINCT format('ADD %I %s', name, definition), ', '))
      FROM json_to_recordset($1::json) AS published (schema text, relation text, name text, definition text),
           to_regclass(format('%I.%I', schema, relation)) AS target
     WHERE target IS NOT NULL AND NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = target AND attname = name)
     GROUP BY target ORDER BY 1)sql";

// The source has refused to stream, or a table here does not fit its changes.
bool source_can_explain(int sqlstate)
{
    return sqlstate == ERRCODE_PROTOCOL_VIOLATION || sqlstate == ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE;
}

bool is_outdated(const ApplyError &error)
{
    return error.diagnosis.made_at == 0 ||
           TimestampDifferenceExceeds(error.diagnosis.made_at, error.last_at, diagnosis_interval_ms);
}

struct SourceState {
    bool has_slot = true;
    std::optional<std::string> columns; // JSON
};

std::optional<SourceState> ask_source(Oid subscription)
{
    const auto rows = pg::select<std::string, std::string, std::string, bool>(select_subscription, {subscription});
    if (rows.empty())
        return std::nullopt;
    const auto &[connection_string, slot, publications, requires_password] = rows.front();
    const auto deadline = std::chrono::steady_clock::now() + patience;
    const auto attend = [&] {
        pg::call([] { CHECK_FOR_INTERRUPTS(); });
        if (std::chrono::steady_clock::now() > deadline)
            throw pull::SourceError("the source is too slow");
    };
    const pull::SourceLogin login{
        {connection_string, {{"fallback_application_name", "outbox_relay"}, {"client_encoding", "UTF8"}}},
        requires_password};
    try {
        pull::SourceSession session(login, attend);
        return SourceState{!session.select(select_usable_slot, {slot}).empty(),
                           session.select(select_published_columns, {pg::utf8(publications)}).at(0).at(0)};
    } catch (const pull::SourceError &) {
        return std::nullopt;
    } catch (const pg::Error &error) {
        if (error.sqlstate() != ERRCODE_UNDEFINED_FILE) // the module libpq is optional
            throw;
        return std::nullopt;
    }
}

// A statement that is cut off must not be run, so those that do not fit are left for the next diagnosis.
std::string advice_for(const SourceState &source)
{
    if (!source.has_slot)
        return "the slot at the source is lost, and so are the changes since: subscribe again, and reconcile";
    const std::string start = "unless a column was renamed, run this here:";
    std::string advice = start;
    for (const auto &[statement] :
         pg::select<std::string>(select_missing_columns, {relay::in_database(source.columns.value_or("[]"))}))
        if (advice.size() + 1 + statement.size() < sizeof(Diagnosis::advice))
            advice += " " + statement;
    return advice == start ? "" : advice;
}

} // namespace

void refresh_diagnosis(ApplyError &error)
{
    if (!source_can_explain(error.sqlstate) || !is_outdated(error))
        return;
    error.diagnosis.made_at = error.last_at;
    pg::call([&] { store_diagnosis(error); }); // so that other sessions do not ask as well
    const std::optional<SourceState> source = ask_source(error.subscription);
    if (!source)
        return;
    error.diagnosis.has_lost_slot = !source->has_slot;
    strlcpy(error.diagnosis.advice.data(), advice_for(*source).c_str(), error.diagnosis.advice.size());
    pg::call([&] { store_diagnosis(error); });
}

} // namespace outbox::replica

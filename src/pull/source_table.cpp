#include "pull/source_table.hpp"

#include "base/json_text.hpp"
#include "pg/jsonb_size.hpp"
#include "pg/typed_query.hpp"

#include <cmath>

namespace outbox::pull {

namespace {

constexpr std::size_t max_batch_bytes = 8 << 20;
constexpr std::size_t short_field_bytes = 1000;
constexpr std::size_t giant_bytes = (1 << 30) - 1;

// Measured at the source, so that neither the network nor a pooler's queue counts.
constexpr const char *select_elapsed_microseconds =
    "SELECT (extract(epoch FROM clock_timestamp() - now()) * 1000000)::bigint";

// The lock is taken by nextval(). That of this session is only for reading the value.
constexpr const char *select_last_value =
    "SELECT CASE WHEN has_sequence_privilege($1::oid, 'SELECT, USAGE') THEN pg_sequence_last_value($1::oid) END";
constexpr const char *select_writers = R"sql(
    SELECT virtualtransaction, pid FROM pg_locks
     WHERE relation = $1::oid AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
       AND mode = 'RowExclusiveLock' AND pid IS DISTINCT FROM pg_backend_pid())sql";

std::optional<std::int64_t> number_in(const std::optional<std::string> &text)
{
    return text ? std::optional<std::int64_t>(std::stoll(*text)) : std::nullopt;
}

// An expression for the bytes of a column's text, or for a lower bound that is above the limit. Only a large stored
// size spares the source from reading the value. A small one proves nothing, because of compression and numbers like
// 1e100000.
std::string size_of(const std::string &column, std::size_t limit)
{
    const std::string least = "pg_column_size(" + column + ") / " + std::to_string(pg::densest_text);
    return "CASE WHEN " + least + " > " + std::to_string(limit) + " THEN " + least + " ELSE octet_length(" + column +
           "::text) END";
}

std::size_t bytes_of(const SourceRow &row)
{
    std::size_t bytes = 0;
    for (const auto &field : row.fields)
        bytes += field ? field->size() : 0;
    return bytes;
}

std::string alias_of(int field)
{
    return "field_" + std::to_string(field);
}

// The source ends a batch by the stored size of its rows. If they are compressed, it also sends rows that are dropped
// here for lack of memory. So after a batch that was too large, the next one asks only for what has fitted. It doubles
// again when twice the bytes would fit.
std::size_t next_batch_size(std::size_t size, std::size_t rows_read, std::size_t bytes)
{
    if (bytes >= max_batch_bytes)
        return rows_read;
    const bool has_room = rows_read == size && bytes < max_batch_bytes / 2;
    return has_room ? std::min(2 * size, SourceTable::max_rows) : size;
}

} // namespace

std::string json_array(const std::vector<std::string> &texts)
{
    std::string json = "[";
    for (const std::string &text : texts)
        relay::append_json_string(json.append(json.size() == 1 ? "" : ","), text);
    return json + "]";
}

SourceTable::SourceTable(const Plan &plan, SourceSession::Attend attend)
    : plan_(plan), session_(plan.login, std::move(attend))
{
    refresh_shape();
}

void SourceTable::refresh_shape()
{
    if (const TableShape before = std::exchange(shape_, find_shape(session_, plan_));
        before.sequence_file != shape_.sequence_file)
        search_start_ = {};
    const std::string table = plan_.table + " AS source";
    settle_ = with_given_rows(plan_.marker_assignments.empty()
                                  ? "DELETE FROM " + table + " USING"
                                  : "UPDATE " + table + " SET " + plan_.marker_assignments + " FROM") +
              " RETURNING source.xmin, pulled_place";
}

bool SourceTable::is_read(int field) const
{
    return !plan_.columns[field].empty() && std::ranges::count(ColumnMap::markers, field) == 0;
}

std::string SourceTable::number_column() const
{
    return shape_.sequence.empty() ? "NULL" : "source." + shape_.order.front();
}

// The condition for a row that is pending, and not passed over. It may use the last argument of with_passed_over(),
// which has this number. Keys are compared as texts, because their type may have changed since.
std::string SourceTable::is_wanted(int parameter) const
{
    std::string condition = "(" + plan_.is_pending + ")";
    if (passed_over_.empty())
        return condition;
    condition += " AND jsonb_build_array(concat(source.xmin)";
    for (const std::string &column : shape_.key)
        condition += ", concat(source." + column + ")";
    return condition + ") <> ALL ($" + std::to_string(parameter) + "::jsonb[])";
}

std::vector<std::string> SourceTable::with_passed_over(std::vector<std::string> arguments) const
{
    if (!passed_over_.empty())
        arguments.push_back(pg::array_text(std::vector<std::string_view>(passed_over_.begin(), passed_over_.end())));
    return arguments;
}

void SourceTable::pass_over(const SourceRow &row)
{
    std::vector<std::string> texts = row.key;
    texts.insert(texts.begin(), row.xmin);
    passed_over_.push_back(json_array(texts));
}

std::string SourceTable::select_list(bool with_fields) const
{
    std::vector<std::string> fields(ColumnMap::field_count, "NULL");
    for (int field = 0; field < ColumnMap::field_count; field++)
        if (with_fields && is_read(field))
            fields[field] = "source." + plan_.columns[field];
    return sql_list(fields);
}

// Its columns are the fields, the key, xmin, the number and the elapsed time. Its arguments are the limit, and those of
// with_passed_over().
std::string SourceTable::read_statement(bool with_fields, std::optional<std::int64_t> start) const
{
    std::vector<std::string> order = shape_.order;
    if (order != shape_.key) // the rows of a transaction can have the same time
        order.insert(order.end(), {"cmin::text::bigint", "ctid"});
    const std::string number = number_column();
    const std::string from_start = start ? " AND " + number + " >= " + std::to_string(*start) : "";
    return "SELECT " + select_list(with_fields) + ", " + sql_list(shape_.key, "source.") + ", source.xmin, " + number +
           ", (" + select_elapsed_microseconds + ") FROM " + plan_.table + " AS source WHERE " + is_wanted(2) +
           from_start + " ORDER BY " + sql_list(order, "source.") + " LIMIT $1";
}

std::string SourceTable::limited_field(int field) const
{
    if (!is_read(field))
        return "NULL";
    const std::string value = alias_of(field);
    std::string is_sent = "row_size <= " + std::to_string(plan_.max_row_bytes);
    if (field != ColumnMap::payload)
        is_sent += " OR octet_length(" + value + "::text) <= " + std::to_string(short_field_bytes);
    return "CASE WHEN " + is_sent + " THEN " + value + " END";
}

// Wraps a read_statement(), and adds two columns before its last: the row's size, and the stored size of its payload.
//
// The batch is cut by the stored sizes first, so that the source does not unpack a thousand large rows to send one.
// Without the OFFSET, it would measure a row again for each field.
std::string SourceTable::with_size_limits(const std::string &read) const
{
    std::vector<std::string> aliases;
    std::vector<std::string> results;
    std::string other_sizes = "0::bigint";
    for (int field = 0; field < ColumnMap::field_count; field++) {
        aliases.push_back(alias_of(field));
        results.push_back(limited_field(field));
        if (is_read(field) && field != ColumnMap::payload)
            other_sizes += " + coalesce(octet_length(" + aliases.back() + "::text), 0)";
    }
    for (std::size_t i = 0; i < shape_.key.size() + 2; ++i) // the key, xmin and the number
        results.push_back(aliases.emplace_back("identity_" + std::to_string(i)));
    const std::string payload = alias_of(ColumnMap::payload);
    const std::string stored = "pg_column_size(" + payload + ")";
    const std::string found = "SELECT *, sum(" + stored +
                              ") OVER (ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS bytes_before FROM (" +
                              read + ") AS found (" + sql_list(aliases) + ", elapsed)";
    const std::string measured = "SELECT *, greatest(" + size_of(payload, plan_.max_row_bytes) + ", " + other_sizes +
                                 ") AS row_size FROM (" + found + ") AS summed WHERE coalesce(bytes_before, 0) < " +
                                 std::to_string(max_batch_bytes) + " OFFSET 0";
    return "SELECT " + sql_list(results) + ", row_size, " + stored + ", elapsed FROM (" + measured + ") AS measured";
}

void SourceTable::reject_as_too_large(SourceRow &row, std::size_t size) const
{
    row.is_too_large = true;
    row.error = "row of at least " + std::to_string(size) + " bytes exceeds outbox_relay.max_message_size (" +
                std::to_string(plan_.max_row_bytes) + " bytes), and stays in table " +
                (plan_.keeps_rows() ? "outbox.sql_edition_kept" : plan_.table) + " at the source";
}

SourceRow SourceTable::row_of(SourceSession::Row values) const
{
    SourceRow row;
    auto value = values.begin();
    for (std::optional<std::string> &field : row.fields)
        field = std::move(*value++);
    for (std::size_t i = 0; i < shape_.key.size(); ++i)
        row.key.push_back(std::move(*value++).value_or(""));
    row.xmin = value++->value_or("0");
    row.number = number_in(*value);
    return row;
}

// Completes a statement on `source` with a join to the rows whose arrays_of() are its arguments.
//
// If ANALYZE has seen the table empty, reading all of its index looks cheapest, and the join then compares every pair
// of rows. The planner considers that only for a plain "=", which a merge join could use. With ANY, it must look up
// each key.
std::string SourceTable::with_given_rows(const std::string &start) const
{
    std::vector<std::string> arrays{"$1::xid[]"};
    std::vector<std::string> names{"pulled_xmin"};
    std::string condition = "source.xmin = pulled_xmin";
    for (std::size_t i = 0; i < shape_.key.size(); ++i) {
        const std::string number = std::to_string(i + 2);
        arrays.push_back("$" + number + "::text[]");
        names.push_back("pulled_" + number);
        const std::string value = names.back() + "::" + shape_.key_types[i];
        condition +=
            " AND source." + shape_.key[i] + " = " + (value.ends_with("[]") ? value : "ANY (ARRAY[" + value + "])");
    }
    return start + " unnest(" + sql_list(arrays) + ") WITH ORDINALITY AS pulled (" + sql_list(names) +
           ", pulled_place) WHERE " + condition;
}

// The first array has the xmin of each row, and the others have the columns of its key.
std::vector<std::string> SourceTable::arrays_of(std::span<const SourceRow> rows) const
{
    std::vector<std::vector<std::string_view>> columns(1 + shape_.key.size());
    for (const SourceRow &row : rows) {
        columns.front().emplace_back(row.xmin);
        for (std::size_t i = 0; i < shape_.key.size(); ++i)
            columns[i + 1].emplace_back(row.key[i]);
    }
    std::vector<std::string> arrays;
    arrays.reserve(columns.size());
    for (const auto &column : columns)
        arrays.push_back(pg::array_text(column));
    return arrays;
}

SequenceState SourceTable::read_sequence()
{
    SequenceState sequence;
    const auto take_value = [&](const SourceSession::Row &row) { sequence.last_value = number_in(row.front()); };
    const auto take_writer = [&](const SourceSession::Row &row) {
        sequence.writers.insert(row.front().value_or(""));
        sequence.has_prepared_writer |= !row.back();
    };
    session_.run(
        {{select_last_value, {shape_.sequence}, take_value}, {select_writers, {shape_.sequence}, take_writer}});
    return sequence;
}

// After a search from the start. This snapshot is later, so it sees every row that must precede those of the search.
// If there may be one, the start is moved back or given up.
bool SourceTable::confirm_start()
{
    std::vector<std::int64_t> firsts;
    std::vector<std::int64_t> lasts;
    for (const UnusedNumbers::Range &range : search_start_.unused_numbers()) {
        firsts.push_back(range.first);
        lasts.push_back(range.last);
    }
    const std::string number = number_column();
    const std::string lowest_pending = "SELECT min(" + number + ") FROM " + plan_.table + " AS source WHERE " +
                                       is_wanted(4) + " AND " + number + " BETWEEN unused.first AND unused.last";
    const SourceSession::Row found =
        session_
            .select("SELECT pg_relation_filenode($1::oid), min((" + lowest_pending +
                        ")) FROM unnest($2::bigint[], $3::bigint[]) AS unused (first, last)",
                    with_passed_over({shape_.sequence, pg::array_text(firsts), pg::array_text(lasts)}))
            .at(0);
    if (found.front() != shape_.sequence_file) {
        search_start_ = {};
        refresh_shape();
        return false;
    }
    const std::optional<std::int64_t> late = number_in(found.back());
    if (late)
        search_start_.move_back(*late);
    return !late;
}

void SourceTable::recognize_missed(std::vector<SourceRow> &rows)
{
    const auto missed = std::exchange(missed_, {});
    for (SourceRow &row : rows)
        if (const auto found = missed.find(row.key); found != missed.end())
            row.is_stored = !row.is_too_large && found->second.fields == row.fields;
}

std::optional<std::int64_t> SourceTable::begin_search(std::chrono::steady_clock::time_point now)
{
    if (search_start_.wants_sequence(now))
        search_start_.note_sequence(read_sequence(), now);
    return search_start_.start(now);
}

// An empty batch that is not all says nothing about the first pending row.
void SourceTable::end_search(Batch &batch, bool was_full)
{
    if (shape_.sequence.empty() || (batch.rows.empty() && !batch.is_all))
        return;
    SearchStart::Search search{.is_full = was_full, .time = batch.search_time};
    for (const SourceRow &row : batch.rows)
        if (row.number)
            search.numbers.push_back(*row.number);
    search_start_.note_search(search, std::chrono::steady_clock::now());
    if (was_full && search_start_.is_known())
        batch.search_time = {};
}

SourceTable::Batch SourceTable::read(std::size_t most)
{
    const auto now = std::chrono::steady_clock::now();
    std::optional<std::int64_t> start = begin_search(now);
    Batch batch = read_from(start, most);
    while (start && !confirm_start()) {
        start = search_start_.start(now);
        batch = read_from(start, most);
    }
    recognize_missed(batch.rows);
    end_search(batch, !start);
    return batch;
}

// The SQL edition takes an ID in the transaction that inserts it, so no row before the start can precede these rows.
std::optional<SourceTable::Batch> SourceTable::pull(const std::string &generation, std::int64_t seen)
try {
    const std::optional<std::int64_t> start = begin_search(std::chrono::steady_clock::now());
    Batch batch;
    std::size_t bytes = 0;
    const auto take_row = [&](SourceSession::Row values) {
        if (batch.rows.empty())
            batch.search_time = std::chrono::microseconds(std::llround(std::stod(values.back().value()) * 1e6));
        if (values.at(ColumnMap::field_count)) // its pull_order
            bytes += bytes_of(batch.rows.emplace_back(row_of(std::move(values))));
    };
    session_.run(
        {{"SELECT " + select_list(true) +
              ", pull_order, 0, id, EXTRACT(epoch FROM pulled_at OPERATOR(pg_catalog.-) pg_catalog.now())"
              " FROM outbox.pull_events($1, $2, $3, $4, $5, $6) AS source",
          {generation, std::to_string(seen), std::to_string(start.value_or(INT64_MIN)), std::to_string(rows_that_fit_),
           std::to_string(max_batch_bytes), std::to_string(plan_.max_row_bytes)},
          take_row}},
        SourceSession::Setup::nothing);
    batch.is_all = batch.rows.size() < rows_that_fit_ && bytes < max_batch_bytes / 2;
    rows_that_fit_ = next_batch_size(rows_that_fit_, batch.rows.size(), bytes);
    if (!start || confirm_start())
        end_search(batch, !start);
    return batch;
} catch (const UnreadableValue &) {
    return std::nullopt;
}

// An unreadable row ends its batch. It is then the first row of the next read, which returns it alone.
SourceTable::Batch SourceTable::read_from(std::optional<std::int64_t> start, std::size_t most)
{
    const std::size_t limit = std::min(most, rows_that_fit_);
    Batch batch;
    std::size_t bytes = 0;
    const auto take_time = [&](const SourceSession::Row &values) {
        if (batch.rows.empty())
            batch.search_time = std::chrono::microseconds(std::stoll(values.back().value()));
    };
    const auto take_row = [&](SourceSession::Row values) {
        take_time(values);
        if (bytes >= max_batch_bytes)
            return; // it stays pending
        const std::size_t size = number_in(values.end()[-3]).value_or(0);
        const std::size_t stored = number_in(values.end()[-2]).value_or(0);
        SourceRow &row = batch.rows.emplace_back(row_of(std::move(values)));
        if (size > plan_.max_row_bytes)
            reject_as_too_large(row, size);
        // With the stored size, a batch that the source has cut never looks complete.
        bytes += std::max(stored, bytes_of(row));
    };
    bool is_complete = false;
    try {
        session_.run(
            {{with_size_limits(read_statement(true, start)), with_passed_over({std::to_string(limit)}), take_row},
             {select_elapsed_microseconds, {}, take_time}});
        is_complete = true;
    } catch (const UnreadableValue &) { // the server must not be called inside a catch block
    }
    if (!is_complete && batch.rows.empty())
        batch.rows = salvage_first_row(start);
    batch.is_all = is_complete && batch.rows.size() < limit && bytes < max_batch_bytes;
    rows_that_fit_ = next_batch_size(rows_that_fit_, batch.rows.size(), bytes);
    return batch;
}

// The row may be deleted at the source next, so a text that has no UTF-8 form is kept as its bytes. False: the row has
// changed meanwhile.
bool SourceTable::salvage_field(SourceRow &row, int field)
{
    const std::string column = "source." + plan_.columns[field];
    const std::string size = size_of(column, plan_.max_row_bytes);
    const std::string is_sent =
        size + " <= " + std::to_string(row.is_too_large ? short_field_bytes : plan_.max_row_bytes);
    const auto select = [&](const std::string &value) {
        return session_.select(with_given_rows("SELECT CASE WHEN " + is_sent + " THEN " + value + " END, " + size +
                                               " FROM " + plan_.table + " AS source,"),
                               arrays_of({&row, 1}));
    };
    for (const std::string &value : {column, "convert_to(" + column + "::text, getdatabaseencoding())"})
        try {
            std::vector<SourceSession::Row> found = select(value);
            if (found.empty())
                return false;
            row.fields[field] = std::move(found.front().front());
            if (const std::size_t bytes = number_in(found.front().back()).value_or(0); bytes > plan_.max_row_bytes)
                reject_as_too_large(row, bytes);
            break;
        } catch (const GiantValue &) {
            reject_as_too_large(row, giant_bytes);
            break;
        } catch (const UnreadableValue &error) {
            if (row.error.empty())
                row.error = "could not read column " + plan_.columns[field] + ". " + error.hint();
        }
    return true;
}

// Reads the fields one by one. Returns no row if it has changed meanwhile, and throws if not even its key can be read.
std::vector<SourceRow> SourceTable::salvage_first_row(std::optional<std::int64_t> start)
{
    std::vector<SourceSession::Row> found = session_.select(read_statement(false, start), with_passed_over({"1"}));
    if (found.empty())
        return {};
    SourceRow row = row_of(std::move(found.front()));
    for (int field = 0; field < ColumnMap::field_count; field++)
        if (is_read(field) && !salvage_field(row, field))
            return {};
    return {std::move(row)};
}

std::string SourceTable::settle(std::span<const SourceRow> rows)
{
    std::vector<SourceRow> pulled; // without their fields
    std::vector<const SourceRow *> unmarked;
    for (const SourceRow &row : rows)
        if (row.is_too_large) {
            pass_over(row);
        } else {
            pulled.push_back({.key = row.key, .xmin = row.xmin});
            unmarked.push_back(&row);
        }
    const auto marked = session_.select(settle_, arrays_of(pulled));
    for (const SourceSession::Row &row : marked)
        unmarked.at(number_in(row.back()).value() - 1) = nullptr;
    for (const SourceRow *row : unmarked)
        if (row != nullptr)
            missed_.emplace(row->key, *row);
    return marked.empty() || plan_.marker_assignments.empty() ? "" : marked.front().front().value_or("");
}

// A commit waits for all earlier WAL only if its transaction has written some. A message is the one write that needs no
// privilege, and because it is rolled back, no logical consumer gets it. A commit that waits for a missing standby
// outlives its connection, so the lock keeps later attempts from piling up.
void SourceTable::flush_commits()
{
    session_.run({{"SELECT pg_advisory_xact_lock(1868722041, $1::oid::int)", {shape_.oid}},
                  {"SAVEPOINT flush"},
                  {"SELECT pg_logical_emit_message(true, 'outbox_relay', ''::text)"},
                  {"ROLLBACK TO flush"},
                  {"SET LOCAL synchronous_commit = on"}});
}

} // namespace outbox::pull

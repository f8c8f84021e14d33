#include "pull/source_table.hpp"

#include "base/option_grammar.hpp"
#include "pg/typed_query.hpp"

namespace outbox::pull {

namespace {

constexpr std::size_t max_batch_bytes = 8 << 20;

// The columns of the primary key, or else of a unique index whose columns are NOT NULL.
constexpr const char *find_key = R"sql(
    WITH chosen AS (
        SELECT indrelid, (indkey::int2[])[0:indnkeyatts - 1] AS columns FROM pg_index
         WHERE indrelid = $1::regclass AND indisunique AND indisvalid AND indpred IS NULL AND indexprs IS NULL
           AND NOT EXISTS (SELECT FROM pg_attribute
                            WHERE attrelid = indrelid AND attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1]) AND NOT attnotnull)
         ORDER BY NOT indisprimary, indexrelid LIMIT 1)
    SELECT quote_ident(attname), format_type(atttypid, atttypmod)
      FROM chosen, unnest(columns) WITH ORDINALITY AS k (number, place), pg_attribute
     WHERE attrelid = indrelid AND attnum = number ORDER BY place)sql";

constexpr const char *find_serial = R"sql(
    SELECT quote_ident(attname) FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
     WHERE attrelid = $1::regclass AND NOT attisdropped AND (attidentity <> '' OR pg_get_expr(adbin, adrelid) LIKE 'nextval(%')
     ORDER BY attnum LIMIT 1)sql";

constexpr const char *find_children = R"sql(
    SELECT FROM pg_inherits JOIN pg_class AS c ON c.oid = inhrelid WHERE inhparent = $1::regclass AND NOT relispartition LIMIT 1)sql";

// A default is taken to generate the value.
constexpr const char *find_unique_column = R"sql(
    SELECT FROM pg_attribute WHERE attrelid = $1::regclass AND quote_ident(attname) = $2
       AND (atthasdef OR EXISTS (SELECT FROM pg_index WHERE indrelid = attrelid AND indisunique AND indnkeyatts = 1 AND indkey[0] = attnum)))sql";

// The source sends all rows of a query, also those that are dropped for lack of memory. So after a batch that was too
// large, the next one asks only for what has fitted. It doubles again when twice the bytes would fit.
std::size_t next_batch_size(std::size_t size, std::size_t rows_read, std::size_t bytes)
{
    if (bytes >= max_batch_bytes)
        return rows_read;
    const bool has_room = rows_read == size && bytes < max_batch_bytes / 2;
    return has_room ? std::min(2 * size, SourceTable::max_rows) : size;
}

bool is_marker(int field)
{
    return std::ranges::count(ColumnMap::markers, field) > 0;
}

void append_item(std::string &list, const std::string &item)
{
    list.append(list.empty() ? "" : ", ").append(item);
}

} // namespace

SourceTable::SourceTable(const Plan &plan, SourceSession::Attend attend)
    : plan_(plan), session_(plan, std::move(attend))
{
    find_key_and_order();
    read_ = read_statement();
    settle_ = settle_statement();
}

// The order is detected as for a local table (capture/adopt/backlog.cpp).
void SourceTable::find_key_and_order()
{
    for (SourceSession::Row &column : session_.select(find_key, {plan_.table})) {
        key_.push_back(column[0].value());
        key_types_.push_back(column[1].value());
    }
    if (key_.empty())
        throw SourceError("table " + plan_.table + " has no primary key at the source",
                          "Add a primary key, or a unique index on NOT NULL columns. A view cannot be pulled.");
    if (!session_.select(find_children, {plan_.table}).empty())
        throw SourceError("table " + plan_.table +
                              " has inheritance children at the source, which its key does not cover",
                          "Use declarative partitions, or adopt a table without children.");
    if (!plan_.order.empty())
        order_ = plan_.order;
    else if (relay::is_one_of(key_types_.front(), {"bigint", "integer"}) && (key_.size() == 1 || key_.front() == "id"))
        order_ = key_;
    else if (const auto serial = session_.select(find_serial, {plan_.table}); !serial.empty())
        order_ = {serial.front().front().value()};
    else if (!plan_.time_of_insert.empty())
        order_ = {plan_.time_of_insert};
    ordered_by_time_ = order_ == std::vector{plan_.time_of_insert} && order_ != key_;
}

std::string SourceTable::read_statement() const
{
    std::string columns;
    for (int field = 0; field < ColumnMap::field_count; field++) {
        const std::string &column = plan_.columns[field];
        append_item(columns, column.empty() || is_marker(field) ? "NULL" : "source." + column);
    }
    for (const std::string &column : key_)
        append_item(columns, "source." + column);
    std::string order;
    for (const std::string &column : order_)
        append_item(order, "source." + column);
    if (order_ != key_)
        append_item(order,
                    "source.cmin::text::bigint, source.ctid"); // the rows of a transaction can have the same time
    return "SELECT " + columns + ", source.xmin FROM " + plan_.table + " AS source WHERE " + plan_.is_pending +
           " ORDER BY " + order + " LIMIT $1";
}

// $1 has the xmin of each row, and the further arrays have the columns of its key.
std::string SourceTable::settle_statement() const
{
    std::string arrays = "$1::xid[]";
    std::string names = "pulled_xmin";
    std::string condition = "source.xmin = pulled_xmin";
    for (std::size_t i = 0; i < key_.size(); ++i) {
        const std::string number = std::to_string(i + 2);
        append_item(arrays, "$" + number + "::text[]");
        append_item(names, "pulled_" + number);
        condition.append(" AND source.")
            .append(key_[i])
            .append(" = pulled_")
            .append(number)
            .append("::")
            .append(key_types_[i]);
    }
    const std::string start = plan_.marker_assignments.empty()
                                  ? "DELETE FROM " + plan_.table + " AS source USING"
                                  : "UPDATE " + plan_.table + " AS source SET " + plan_.marker_assignments + " FROM";
    return start + " unnest(" + arrays + ") AS pulled (" + names + ") WHERE " + condition + " RETURNING source.xmin";
}

// Only the planner knows which index fits. A poller's index often covers just the unclaimed rows.
std::optional<std::string> SourceTable::missing_index()
{
    const auto has_filter = [](const SourceSession::Row &line) {
        return line.at(0).value_or("").find("Filter:") != std::string::npos;
    };
    if (plan_.marker_assignments.empty() ||
        std::ranges::none_of(session_.select("EXPLAIN " + read_, {"1"}), has_filter))
        return std::nullopt;
    std::string columns;
    for (const std::string &column : order_.empty() ? key_ : order_)
        append_item(columns, column);
    return "CREATE INDEX ON " + plan_.table + " (" + columns + ") WHERE " + plan_.is_pending;
}

std::vector<SourceTable::Advice> SourceTable::advise()
{
    std::vector<Advice> advice;
    if (order_.empty() || ordered_by_time_)
        advice.push_back({order_.empty() ? "rows will be pulled in no particular order"
                                         : "rows will be pulled in the order of " + order_.front() +
                                               ", which can differ from the order of their changes",
                          "If the order matters, add an identity column at the source, or name one in \"order_by\"."});
    if (const std::string &id = plan_.columns[ColumnMap::event_id];
        !id.empty() && session_.select(find_unique_column, {plan_.table, id}).empty())
        advice.push_back(
            {"column " + id + " is the event_id, but is not unique at the source, and a repeated ID makes no event",
             R"(If rows can share a value, add "columns": {"event_id": null}.)"});
    if (!plan_.has_other_status.empty() &&
        !session_
             .select("SELECT FROM (SELECT * FROM " + plan_.table + " LIMIT 100000) AS sample WHERE " +
                     plan_.has_other_status + " LIMIT 1")
             .empty())
        advice.push_back({"some rows have a status that is neither pending nor processed, and are not pulled",
                          "To send such rows, add their status to \"pending_status\"."});
    if (session_.select("SELECT row_security_active($1)", {plan_.table}).at(0).at(0) == "t")
        advice.push_back({"row security applies to the table at the source, so hidden rows are not pulled",
                          "Give the user a policy for all rows."});
    if (const auto index = missing_index())
        advice.push_back({"the source has no index for pending rows, so each poll reads the processed ones too",
                          "Run this at the source, with CONCURRENTLY unless the table is partitioned: " + *index});
    return advice;
}

bool SourceTable::try_lock()
{
    // The first number spells "obox".
    return session_.select("SELECT pg_try_advisory_lock(1868722040, $1::regclass::oid::int)", {plan_.table})
               .at(0)
               .at(0) == "t";
}

SourceTable::Batch SourceTable::read(std::size_t most)
{
    const std::size_t limit = std::min(most, rows_that_fit_);
    Batch batch;
    std::size_t bytes = 0;
    session_.run(read_, {std::to_string(limit)}, [&](SourceSession::Row values) {
        if (bytes >= max_batch_bytes)
            return; // it stays pending
        SourceRow &row = batch.rows.emplace_back();
        auto value = values.begin();
        for (std::optional<std::string> &field : row.fields) {
            field = std::move(*value++);
            bytes += field ? field->size() : 0;
        }
        for (std::size_t i = 0; i < key_.size(); ++i)
            row.key.push_back(std::move(*value++).value_or(""));
        row.xmin = value->value_or("0");
    });
    batch.is_all = batch.rows.size() < limit && bytes < max_batch_bytes;
    rows_that_fit_ = next_batch_size(rows_that_fit_, batch.rows.size(), bytes);
    return batch;
}

std::string SourceTable::settle(std::span<const SourceRow> rows)
{
    std::vector<std::vector<std::string_view>> columns(1 + key_.size());
    for (const SourceRow &row : rows) {
        columns.front().emplace_back(row.xmin);
        for (std::size_t i = 0; i < key_.size(); ++i)
            columns[i + 1].emplace_back(row.key[i]);
    }
    std::vector<std::string> arrays;
    arrays.reserve(columns.size());
    for (const auto &column : columns)
        arrays.push_back(pg::Argument(column).text.value_or(""));
    const auto marked = session_.select(settle_, arrays);
    return marked.empty() || plan_.marker_assignments.empty() ? "" : marked.front().front().value_or("");
}

} // namespace outbox::pull

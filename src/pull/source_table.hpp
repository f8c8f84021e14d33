// The outbox table at the source: reads its pending rows, and marks or deletes them. C++ regime; throws what a
// SourceSession throws.
//
// A read starts at the first pending row, because a cursor would skip a transaction that commits late. If that is slow,
// search_start.hpp says which rows it may skip. Rows are addressed by key, because a ctid is not unique in a
// partitioned table, and by xmin, because a key can be reused. A rewrite such as pg_repack changes xmin too. So if a
// mark misses a row, and the next read finds that row with the same fields, it is only marked.
//
// The source measures each row, and sends only the short fields of one that is too large. The source then has the only
// copy of that row, so it is neither marked nor deleted. Later reads pass over it.
#pragma once

#include "pull/search_start.hpp"
#include "pull/source_checks.hpp"

#include <map>
#include <span>

namespace outbox::pull {

// For the keys and column names of a source.
std::string json_array(const std::vector<std::string> &texts);

struct SourceRow {
    std::array<std::optional<std::string>, ColumnMap::field_count> fields; // without the markers
    std::vector<std::string> key;
    std::string xmin;
    std::optional<std::int64_t> number; // from the shape's sequence
    std::string error;                  // why the source cannot send one of the fields; "": it can
    bool is_too_large = false;          // its long fields were not read
    bool is_stored = false;             // only its mark is missing
};

class SourceTable {
  public:
    static constexpr std::size_t max_rows = 1000;

    // Connects, and finds the table's shape.
    SourceTable(const Plan &plan, SourceSession::Attend attend);

    SourceSession &session() { return session_; }
    const TableShape &shape() const { return shape_; }
    // Finds it again, in case the table has changed.
    void refresh_shape();
    std::vector<Advice> advise() { return pull::advise(session_, plan_, shape_, read_statement(true, {})); }
    std::optional<Advice> find_hidden_rows() { return pull::find_hidden_rows(session_, plan_, shape_); }

    struct Batch {
        std::vector<SourceRow> rows;
        bool is_all = false; // no further row was pending
        // How long the source took to find the first row, or that there is none. 0: the next search will skip that.
        std::chrono::microseconds search_time{};
    };
    // Returns fewer than `most` rows if they are large, or if one is unreadable.
    Batch read(std::size_t most);
    // Instead of the reading and marking, for kept rows: see outbox.pull_events() at the source. The key of each row is
    // its pull_order. Returns nothing, and numbers no row, if one is too large or unreadable.
    std::optional<Batch> pull(const std::string &generation, std::int64_t seen);
    // The last connection may have timed out because of large rows, and the same read would do so forever.
    void start_with_one_row() { rows_that_fit_ = 1; }
    PollSchedule::Milliseconds saved_pause() const { return search_start_.saved_pause(); }
    // Marks or deletes those that have not changed since they were read, and passes over those that are too large.
    // Returns the xmin of the marked rows, or "".
    std::string settle(std::span<const SourceRow> rows);
    // Waits until the rows that were read are durable. A writer without synchronous_commit shows its rows earlier, and
    // a crash would then take back a change whose event was delivered.
    void flush_commits();

    void pass_over(const SourceRow &row);
    // Replaces the rows that reads pass over. Each is a JSON array of texts: its xmin, and then its key.
    void pass_over_only(std::vector<std::string> rows) { passed_over_ = std::move(rows); }
    bool passes_over_rows() const { return !passed_over_.empty(); }

  private:
    bool is_read(int field) const;
    std::string number_column() const; // "NULL" without a sequence
    std::string is_wanted(int parameter) const;
    std::vector<std::string> with_passed_over(std::vector<std::string> arguments) const;
    std::string select_list(bool with_fields) const;
    std::string read_statement(bool with_fields, std::optional<std::int64_t> start) const;
    std::string limited_field(int field) const;
    std::string with_size_limits(const std::string &read) const;
    void reject_as_too_large(SourceRow &row, std::size_t size) const;
    SequenceState read_sequence();
    std::optional<std::int64_t> begin_search(std::chrono::steady_clock::time_point now);
    bool confirm_start();
    void end_search(Batch &batch, bool was_full);
    void recognize_missed(std::vector<SourceRow> &rows);
    Batch read_from(std::optional<std::int64_t> start, std::size_t most);
    std::string with_given_rows(const std::string &start) const;
    std::vector<std::string> arrays_of(std::span<const SourceRow> rows) const;
    SourceRow row_of(SourceSession::Row values) const;
    bool salvage_field(SourceRow &row, int field);
    std::vector<SourceRow> salvage_first_row(std::optional<std::int64_t> start);

    const Plan &plan_;
    SourceSession session_;
    TableShape shape_;
    SearchStart search_start_;
    std::string settle_;
    std::vector<std::string> passed_over_;
    std::map<std::vector<std::string>, SourceRow> missed_; // by the last settle(), under their keys
    std::size_t rows_that_fit_ = 16;
};

} // namespace outbox::pull

// The outbox table at the source: reads its pending rows, and marks or deletes them. C++ regime; throws what a
// SourceSession throws.
//
// A read starts at the first pending row, because a cursor would skip a transaction that commits late. If that is slow,
// search_start.hpp says which rows it may skip. Rows are addressed by key, because a ctid is not unique in a
// partitioned table, and by xmin, because a key can be reused.
#pragma once

#include "pull/search_start.hpp"
#include "pull/source_checks.hpp"

#include <span>

namespace outbox::pull {

struct SourceRow {
    std::array<std::optional<std::string>, ColumnMap::field_count> fields; // without the markers
    std::vector<std::string> key;
    std::string xmin;
    std::optional<std::int64_t> number; // from the shape's sequence
    std::string error;                  // why the source cannot send one of the fields; "": it can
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
    // Returns fewer than `most` rows if they are large, or if one is unreadable. The further statements run
    // after the read.
    Batch read(std::size_t most, const std::vector<SourceSession::Statement> &further = {});
    PollSchedule::Milliseconds saved_pause() const { return search_start_.saved_pause(); }
    // Marks or deletes those that have not changed since they were read. Returns the xmin of the marked rows, or "".
    std::string settle(std::span<const SourceRow> rows);
    // Instead, for the SQL edition: see outbox.keep_events() there.
    std::optional<std::int64_t> keep(std::span<const SourceRow> rows, std::int64_t seen);

  private:
    bool is_read(int field) const;
    std::string number_column() const; // "NULL" without a sequence
    std::string read_statement(bool with_fields, std::optional<std::int64_t> start) const;
    SequenceState read_sequence();
    bool confirm_start();
    Batch read_from(std::optional<std::int64_t> start, std::size_t most,
                    const std::vector<SourceSession::Statement> &further);
    std::string with_given_rows(const std::string &start) const;
    std::vector<std::string> arrays_of(std::span<const SourceRow> rows) const;
    SourceRow row_of(SourceSession::Row values) const;
    std::vector<SourceRow> salvage_first_row(std::optional<std::int64_t> start);

    const Plan &plan_;
    SourceSession session_;
    TableShape shape_;
    SearchStart search_start_;
    std::string settle_;
    std::size_t rows_that_fit_ = 16;
};

} // namespace outbox::pull

// The rows that the SQL edition keeps at the source until they are delivered (sql_edition/17_pull.sql). C++ regime,
// outside a transaction; throws what a SourceSession and in_transaction() throw.
//
// The source numbers its rows as they are pulled. This server has stored every row up to `seen`, and reads the later
// ones from the table of kept rows before it pulls a new one. That one rule covers a lost reply, a new server, one that
// was restored from a backup, and a standby puller: each has a lower number. The number is recorded after the events,
// so a crash only makes it too low. A source that has a lower number went back in time, and has lost changes that
// destinations know.
//
// About once a second, a *mark* in outbox.pull_mark ties that number to a place in the log. The source deletes a row
// when no destination lacks it (positions.hpp), or when its mark is older than keep_for. So the limit counts from the
// time at which this server has stored a row, and never reaches one that it has yet to read. The row of a dead letter
// that was too large to read has no other copy, so keep_for does not apply to it.
#pragma once

#include "pull/positions.hpp"
#include "pull/pulled_rows.hpp"
#include "pull/source_lease.hpp"

namespace outbox::pull {

class KeptRows {
  public:
    explicit KeptRows(PullContext context) : context_(std::move(context)) {}
    KeptRows(const KeptRows &) = delete;
    KeptRows &operator=(const KeptRows &) = delete;

    // While this server has the lease, and before the next four. It does nothing if that was done for this lease.
    void open(SourceTable &source, const SourceLease &lease);
    // The next rows to store. The key of each is its pull_order.
    SourceTable::Batch read(SourceTable &source);
    // Inside the transaction that stores them, and after its commit.
    Appended append(const std::string &name, std::span<const SourceRow> rows);
    void note_stored(std::span<const SourceRow> rows) { numbers_.seen = std::stoll(rows.back().key.front()); }
    // Makes a checkpoint if one is due, and deletes some rows that are no longer needed. Returns whether there are
    // more.
    bool release(SourceTable &source);

    // With the connection.
    void close();
    // The source has denied this server the lease.
    void stand_by();
    // Records a mark, if there are new rows.
    void record();

    // Whether the source may still have rows that this server has stored.
    bool has_rows() const { return has_rows_; }
    std::int64_t seen() const { return numbers_.seen; }

  private:
    using Clock = std::chrono::steady_clock;

    struct Opened {
        std::int64_t checkpoint;
        bool is_empty;
    };
    Opened catch_up(SourceTable &source, std::size_t further_rows);
    SourceTable::Batch read_kept();
    void report_rewind();
    void find_expired();
    void checkpoint(SourceTable &source);
    SourceSession::Statement release_statement();

    PullContext context_;
    Positions positions_{context_};
    std::string generation_; // of the lease; "": it is closed
    std::string source_;
    struct { // values of pull_order
        std::int64_t numbered = 0;
        std::int64_t seen = 0;
        std::int64_t recorded = 0;
        std::int64_t expired = 0;
        std::int64_t released = 0; // up to here, only rows are left that were owed when they were looked at
    } numbers_;
    bool has_gone_back_ = false; // and that is still to be reported
    bool is_losing_ = false;     // undelivered rows have expired
    bool has_rows_ = true;
    bool has_more_to_release_ = false;
    bool needs_sweep_ = false; // of the rows up to `released`

    Plan kept_plan_;
    std::optional<SourceTable> kept_; // while it has rows after `seen`
    Clock::time_point next_mark_at_{};
    Clock::time_point next_sweep_at_{};
};

} // namespace outbox::pull

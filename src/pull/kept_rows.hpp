// The rows that the SQL edition keeps at the source until they are delivered (sql_edition/15_kept.sql). C++ regime,
// outside a transaction; throws what a SourceSession and in_transaction() throw.
//
// The source numbers its kept rows in the order of pulling. This server has stored every kept row up to `seen`, and
// reads the later ones before it stores any pending row. That one rule covers a new server, one that was restored from
// a backup, and a standby puller: each has a lower number. The number is recorded after the events, so a crash only
// makes it too low. A source that has a lower number went back in time, and has lost changes that destinations know.
//
// About once a second, a *mark* in outbox.pull_mark ties that number to a place in the log. The rows up to a mark are
// deleted when every destination has passed that place, or when the mark is older than keep_for. So the limit counts
// from the time at which this server has stored a row, and never reaches one that it has yet to read. The row of a dead
// letter that was too large to read has no other copy, so keep_for does not apply to it.
#pragma once

#include "pull/source_lease.hpp"
#include "pull/source_table.hpp"

namespace outbox::pull {

class KeptRows {
  public:
    // Runs a function in a local transaction, in which the pull still exists. That writes a row lock.
    using Transact = std::function<void(const char *activity, const std::function<void()> &)>;

    KeptRows(int pull_id, const Plan &plan, SourceSession::Attend attend, Transact transact)
        : pull_id_(pull_id), plan_(plan), attend_(std::move(attend)), transact_(std::move(transact))
    {
    }

    // After each new connection, and before the other functions.
    void open(SourceTable &source);
    void close() { unseen_.reset(); }

    // The next rows to store: those that another puller has kept, or else the pending ones.
    SourceTable::Batch read(SourceTable &source);
    // Before those rows are stored: see SourceTable. It also checks the lease, and whether the source went back.
    void flush_commits(SourceTable &source, const SourceLease &lease);
    // For those rows, once they are stored. Pending ones stay pending if another puller has kept rows meanwhile.
    void keep(SourceTable &source, const SourceLease &lease, std::span<const SourceRow> rows);

    // Deletes some of the rows that are no longer needed. Returns whether there are more.
    bool release(SourceTable &source, const SourceLease &lease);
    // Whether the source may still have rows that this server has stored.
    bool has_rows() const { return numbers_.released < numbers_.seen || next_sweep_at_; }
    // Records a mark, if there are new rows.
    void record();

  private:
    using Clock = std::chrono::steady_clock;

    SourceSession::Statement check_lease(const SourceLease &lease, bool records_number);
    void report_rewind();
    void find_releasable();
    std::vector<std::string> find_dead(const std::vector<SourceSession::Row> &rows);

    int pull_id_;
    const Plan &plan_;
    SourceSession::Attend attend_;
    Transact transact_;

    std::string source_; // identifies it. The numbers of one source say nothing about another.
    struct {             // values of pull_order
        std::int64_t seen = 0;
        std::int64_t recorded = 0;
        std::int64_t delivered = 0;
        std::int64_t expired = 0;
        std::int64_t released = 0; // up to here, only the rows of dead letters are left
    } numbers_;
    std::int64_t former_number_ = 0; // of the source under another identity, as before a recovery to a new host
    bool is_number_compared_ = false;
    bool has_gone_back_ = false; // and that is still to be reported

    Plan unseen_plan_;
    std::optional<SourceTable> unseen_; // while there are kept rows after `seen`
    Clock::time_point next_mark_at_{};
    std::optional<Clock::time_point> next_sweep_at_; // of the rows of dead letters
};

} // namespace outbox::pull

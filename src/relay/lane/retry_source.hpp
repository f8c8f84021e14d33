// Reads outbox.parked: its entries into the ledger, and due events into claims.
#pragma once

#include "log/read/window.hpp"
#include "relay/flow/intake.hpp"
#include "relay/flow/ledger.hpp"
#include "relay/lane/lane_context.hpp"

namespace outbox::relay {

class RetrySource {
  public:
    using Time = transport::Clock::time_point;

    RetrySource(LaneContext &lane, Ledger &ledger, const Intake &intake, const log::WindowReader &reader)
        : lane_(lane), ledger_(ledger), intake_(intake), reader_(reader)
    {
    }

    // These three require that the lane's own changes are in the table.
    void reload(bool probe_now);
    bool read(std::size_t room); // false: nothing was loaded
    // Keeps the entries within max_parked, and brings back rows that are only on disk.
    void swap_entries();

    // Copies the failure policies to the lane's statistics, for its health and for its next session.
    void share_policies() const;
    void expire(const Now &now);
    // When the next read is due.
    Time next_deadline(const Now &now) const;
    // When swap_entries() is due.
    Time next_swap() const;
    bool locked_out() const { return locked_out_; }

  private:
    std::size_t page_size() const;
    void load_entries(Parking &parking, bool retries_now);
    Time next_walk() const;
    void walk(std::set<std::uint64_t> &keys, std::vector<log::EventId> &ids);

    LaneContext &lane_;
    Ledger &ledger_;
    const Intake &intake_;
    const log::WindowReader &reader_;
    Time read_after_{};
    Time expire_at_{};
    Time walked_at_{};
    bool has_walk_found_rows_ = false;
    log::EventId walked_to_;
    std::optional<std::uint64_t> evictions_before_walk_; // empty: this pass has met a row without an entry
    bool is_loaded_ = false;
    bool locked_out_ = false; // by a user's transaction
};

} // namespace outbox::relay

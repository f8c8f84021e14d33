// Reads the log into claims, one chunk per transaction.
#pragma once

#include "log/read/lookahead.hpp"
#include "log/read/window.hpp"
#include "relay/flow/intake.hpp"
#include "relay/flow/ledger.hpp"
#include "relay/flow/poll_interval.hpp"
#include "relay/flow/read_pace.hpp"
#include "relay/lane/lane_context.hpp"
#include "relay/store/log_probes.hpp"

namespace outbox::relay {

class LogSource {
  public:
    using Time = transport::Clock::time_point;

    LogSource(LaneContext &lane, Ledger &ledger, Intake &intake);

    // Lets later events overtake a bulk write, if they have other keys.
    void look_ahead() { lookahead_.emplace(); }

    // Reads at most `room` events, or up to max_claims that overtake, or a probe if the lane is full. False: there were
    // none for this lane. If the parking has rows on disk or is full, the lane's changes must be in the table.
    bool read(std::size_t room);
    // When the next read is due.
    Time next_deadline() const;
    // There may be events that it can read now.
    bool has_unread() const;
    Time next_read_expected_by() const { return pace_.expected_by(); }
    bool caught_up() const { return caught_up_; }
    const log::WindowReader &reader() const { return reader_; }

  private:
    // What a read has passed over.
    struct Passed {
        Tally filtered;
        bool other_lanes = false;
    };

    bool is_held() const;
    bool may_read() const;
    bool read_probe();
    void look_up_keys();
    void plan_next_read(Time now, const Passed &passed);
    bool is_of_lane(const log::EventView &head) const;
    bool is_owed(const log::EventView &event) const;
    bool is_wanted(const log::EventView &head, Passed &passed) const;
    bool filter_is_current();
    std::optional<log::Position> position_ahead();

    LaneContext &lane_;
    Ledger &ledger_;
    Intake &intake_;
    log::WindowReader reader_;
    std::optional<log::Lookahead> lookahead_;
    LogProbes probes_;
    PollInterval poll_;
    ReadPace pace_{lane_.config.read_linger};
    std::vector<Claim> chunk_;
    std::string checked_version_; // of the relay's row
    bool caught_up_ = false;
    Time read_at_{};
};

} // namespace outbox::relay

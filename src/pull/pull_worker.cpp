// The worker of a pull, which moves the rows of an outbox table on another server into the log. It runs in a lane slot,
// so the keeper supervises it like a lane. It talks to the source through libpq, and holds no transaction meanwhile.
//
// A row is marked at the source only after its event is durable here. If that mark is lost, the row is read again, and
// its event_id makes it a duplicate.
#include "base/backoff.hpp"
#include "log/read/standby_gate.hpp"
#include "pg/typed_query.hpp"
#include "pull/pulled_rows.hpp"
#include "relay/lane/lane_process.hpp"
#include "relay/store/parked_table.hpp"
#include "worker/crash_mark.hpp"
#include "worker/turns.hpp"
#include "worker/worker.hpp"

#include <set>

extern "C" {
#include "utils/guc.h"

PGDLLEXPORT void outbox_pull_main(Datum argument);
}

namespace outbox::pull {

namespace {

using namespace std::chrono_literals;
using namespace relay;
using stats::LaneState;
using std::chrono::milliseconds;

// The bounds of the pause between two reads.
constexpr milliseconds shortest_pause = 10ms;
constexpr milliseconds longest_pause = 250ms;
constexpr milliseconds plan_interval = 1s;
constexpr milliseconds lock_interval = 1s;
// No commit announces a row, so a pull that has yielded returns to look at its source.
constexpr auto idle_rest = 2s;
constexpr auto failed_rest = 10s;
// Once is normal, because another process may have changed the row since it was read.
constexpr int max_rereads = 3;

// Ends a wait for the source.
struct Stopping {};

[[noreturn]] void throw_still_pending()
{
    throw SourceError(
        "rows stay pending at the source after they were marked or deleted",
        "Check \"pending_status\". A trigger, rule or policy of the table may also undo or skip the change.");
}

// A source that has just had a row is likely to get another, and an idle one should not be polled for nothing.
milliseconds pause_after(Clock::duration idle_time)
{
    return std::clamp(std::chrono::floor<milliseconds>(idle_time) / 4, shortest_pause, longest_pause);
}

// How long the worker can do without a process, if workers take turns.
milliseconds rest_between_turns(bool is_connected, milliseconds pause)
{
    if (!is_connected)
        return failed_rest;
    return pause >= longest_pause ? idle_rest : 0s;
}

class PullWorker {
  public:
    PullWorker(int slot, const LaneIdentity &identity) : slot_(slot), identity_(identity) {}
    End run();

  private:
    milliseconds work_or_report();
    milliseconds work();
    void load_plan();
    milliseconds watch_other_puller();
    void move(const std::vector<SourceRow> &rows);
    void store(const std::vector<SourceRow> &rows);
    void await_standby();
    void attend();
    void caught_up() const { lane_entry(slot_).caught_up_at = Clock::now(); }

    int slot_;
    const LaneIdentity &identity_;
    LaneDisplay display_{slot_, identity_};
    Backoff backoff_{250ms, 10s, static_cast<unsigned>(MyProcPid)};
    Plan plan_;
    Clock::time_point plan_loaded_at_{};
    std::optional<SourceTable> source_;
    bool has_lock_ = false;
    Clock::time_point last_row_at_{};
    std::vector<std::string> first_key_; // of the last read
    std::string marked_by_;              // the source's transaction that marked the last batch
    std::set<std::vector<std::string>> marked_keys_;
    int rereads_ = 0; // in a row
};

End PullWorker::run()
try {
    if (lane_entry(slot_).caught_up_at.load() == Clock::time_point{})
        caught_up(); // the lag counts from the first start
    while (!exceeds_memory_limit(slot_, display_)) {
        const milliseconds pause = work_or_report();
        const auto until = Clock::now() + pause;
        const std::uint32_t changes = config_changes();
        worker::report_next_work(Clock::now() + rest_between_turns(source_.has_value(), pause));
        do {
            attend();
            if (worker::yield_requested())
                return End::yielded;
            if (const auto left = std::chrono::ceil<milliseconds>(until - Clock::now()); left > 0ms)
                wait_for_latch(std::min<milliseconds>(left, 1s).count(), source_ ? Wait::events : Wait::retry);
        } while (Clock::now() < until && changes == config_changes());
    }
    log_memory_restart(display_);
    return End::in_order;
} catch (const Stopping &) {
    return End::in_order;
}

void PullWorker::attend()
{
    attend_server();
    outlive_crashes();
    display_.moved();
    if (stop_requested())
        throw Stopping();
    display_.show();
}

// Returns how long to pause.
milliseconds PullWorker::work_or_report()
{
    Retry retry;
    try {
        return work();
    } catch (const SourceError &error) {
        retry = {.problem = error.what(), .hint = error.hint()};
    } catch (const pg::Error &error) {
        retry = {.problem = error.what(), .hint = error.hint()};
    } catch (const OptionError &error) {
        retry = {.problem = error.what(), .hint = error.hint()};
    }
    source_.reset();
    plan_loaded_at_ = {};
    ++display_.counts().reconnects;
    if (!retry.hint.empty())
        in_transaction("recording a failure", [&] { retry.hint = in_database(retry.hint); });
    display_.error(retry.problem, retry.hint);
    display_.enter(LaneState::backing_off, retry.problem);
    return backoff_.next();
}

milliseconds PullWorker::work()
{
    if (Clock::now() - plan_loaded_at_ >= plan_interval)
        load_plan();
    if (!source_) {
        if (display_.counts().state != LaneState::backing_off)
            display_.enter(LaneState::connecting);
        source_.emplace(plan_, [this] { attend(); });
        has_lock_ = false;
    }
    has_lock_ = has_lock_ || source_->try_lock();
    if (!has_lock_)
        return watch_other_puller();

    if (display_.counts().state == LaneState::connecting)
        display_.enter(LaneState::relaying);
    const SourceTable::Batch batch = source_->read(SourceTable::max_rows);
    if (batch.rows.empty())
        rereads_ = 0;
    else
        move(batch.rows);
    if (rereads_ > 0)
        return shortest_pause; // that was no progress
    backoff_.reset();
    display_.enter(batch.is_all ? LaneState::idle : LaneState::relaying);
    if (!batch.is_all)
        return 0ms;
    caught_up();
    return pause_after(Clock::now() - last_row_at_);
}

void PullWorker::move(const std::vector<SourceRow> &rows)
{
    // Such a row would make a new event each time that it is marked. The key is compared too, because the source can
    // reuse a transaction ID after a crash.
    const auto was_marked = [&](const SourceRow &row) {
        return row.xmin == marked_by_ && marked_keys_.contains(row.key);
    };
    if (std::ranges::any_of(rows, was_marked))
        throw_still_pending();
    store(rows);
    await_standby();
    marked_by_ = source_->settle(rows);
    marked_keys_.clear();
    for (const SourceRow &row : rows)
        marked_keys_.insert(row.key);
    last_row_at_ = Clock::now();
    if (rereads_ >= max_rereads)
        throw_still_pending();
}

// Nothing announces a change of the foreign table, so the plan is compared regularly.
void PullWorker::load_plan()
{
    static pg::Query<Oid, std::string, std::optional<bool>> select(R"sql(
        SELECT target::oid, options, log_id = (SELECT log_id FROM outbox.installation) FROM outbox.pull WHERE pull_id = $1)sql");
    Plan plan;
    in_transaction("reading the pull's options", [&] {
        require_extension(identity_);
        const auto rows = select({identity_.relay_id});
        if (rows.empty() || !std::get<2>(rows.front()).value_or(false))
            throw Gone("the pull has ended");
        plan = make_plan(examine_foreign_table(std::get<0>(rows.front()), std::get<1>(rows.front())));
    });
    plan_loaded_at_ = Clock::now();
    if (plan == plan_)
        return;
    source_.reset();
    plan_ = std::move(plan);
}

// The lag grows only if that puller makes no progress.
milliseconds PullWorker::watch_other_puller()
{
    const SourceTable::Batch batch = source_->read(1);
    if (batch.rows.empty() || std::exchange(first_key_, batch.rows.front().key) != batch.rows.front().key)
        caught_up();
    backoff_.reset();
    display_.enter(LaneState::waiting_for_lease, "another session has the table's advisory lock at the source");
    return lock_interval;
}

// The commit is flushed before it is visible, so a duplicate is durable too.
void PullWorker::store(const std::vector<SourceRow> &rows)
{
    Appended appended;
    in_transaction("appending pulled rows", [&] {
        require_extension(identity_);
        pg::call([] {
            set_config_option("synchronous_commit", "local", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_LOCAL, true, 0,
                              false);
        });
        appended = append_rows(identity_.relay_id, identity_.relay_name, plan_, rows);
    });
    display_.counts().published += appended.events;
    display_.counts().republished += appended.duplicates;
    if (!appended.errors.empty()) // the message can quote the row, so it stays out of the statistics
        pg::warn("outbox_relay: " + display_.name() + ": " + std::to_string(appended.errors.size()) +
                     " invalid rows became dead letters, the first because: " + appended.errors.front(),
                 "See outbox.dead_letters.");
    const bool is_reread = std::exchange(first_key_, rows.front().key) == rows.front().key && appended.duplicates > 0;
    rereads_ = is_reread ? rereads_ + 1 : 0;
}

// After a failover, the standby would have neither the events nor pending rows to make them from.
void PullWorker::await_standby()
{
    log::StandbyGate standby;
    standby.close(Clock::now());
    while (!standby.poll()) {
        const auto now = Clock::now();
        if (now - standby.closed_since().value_or(now) > 1s)
            display_.enter(LaneState::holding, "waiting for a synchronous standby (synchronous_standby_names)");
        wait_for_latch(std::clamp<long>((standby.next_poll(now) - now) / 1ms, 1, 1000), Wait::room);
        attend();
    }
}

} // namespace

} // namespace outbox::pull

void outbox_pull_main(Datum argument)
{
    using namespace outbox;
    relay::run_lane_process(argument, "pull", [](int slot, const relay::LaneIdentity &identity) {
        return pull::PullWorker(slot, identity).run();
    });
}

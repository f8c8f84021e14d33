// The worker of a pull, which moves the rows of an outbox table on another server into the log. It runs in a lane slot,
// so the keeper supervises it like a lane. It talks to the source through libpq, and holds no transaction meanwhile.
//
// A row becomes an event only when it is durable at the source, and is marked there only after its event is durable
// here. If that mark is lost, the row is read again, and its event_id makes it a duplicate. The SQL edition
// instead numbers its rows as they are read, and keeps each until it is delivered (kept_rows.hpp).
#include "base/backoff.hpp"
#include "log/read/standby_gate.hpp"
#include "pg/settings.hpp"
#include "pg/typed_query.hpp"
#include "pull/kept_rows.hpp"
#include "pull/poll_schedule.hpp"
#include "pull/pulled_rows.hpp"
#include "pull/source_lease.hpp"
#include "relay/lane/lane_process.hpp"
#include "relay/store/log_room.hpp"
#include "relay/store/parked_table.hpp"
#include "worker/crash_mark.hpp"
#include "worker/notes.hpp"
#include "worker/turns.hpp"
#include "worker/worker.hpp"

extern "C" {
#include "utils/guc.h"
PGDLLEXPORT void outbox_pull_main(Datum argument);
}

#include <set>

namespace outbox::pull {

namespace {

using Clock = std::chrono::steady_clock;
using namespace std::chrono_literals;
using namespace relay;
using stats::LaneState;
using std::chrono::milliseconds;

constexpr milliseconds plan_interval = 1s;
constexpr milliseconds slowest_poll = 20s;    // however much a poll costs the source
constexpr milliseconds room_interval = 200ms; // between two checks of the log's size
// The table is checked again after this time, or after ten pauses if those are long, because a check costs a few reads.
constexpr milliseconds check_interval = 5s;
constexpr int pauses_per_check = 10;
constexpr milliseconds capture_check_interval = 1min; // it reads every rule of the source
// An idle pull disconnects for a pause of this length, because an open connection can keep the source from sleeping.
constexpr milliseconds shortest_sleep = 5s;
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

// The topic of a note, so that the pauses keep growing while workers take turns.
constexpr const char *last_row_note = "last pulled row";
constexpr const char *capture_check_note = "last check of capture";

class PullWorker {
  public:
    PullWorker(int slot, const LaneIdentity &identity) : slot_(slot), identity_(identity) {}
    End run();

  private:
    End work_until_end();
    std::optional<milliseconds> report_failure(const std::function<void()> &step);
    milliseconds work();
    void load_plan();
    milliseconds saved_pause() const { return source_ ? source_->saved_pause() : 0ms; }
    milliseconds time_between_checks() const;
    void connect();
    void disconnect();
    void check_table();
    void check_capture();
    void load_too_large_rows();
    void with_pull(const char *activity, const std::function<void()> &body);
    bool log_has_room();
    bool hold_lease();
    milliseconds watch_other_puller();
    milliseconds wait_for_room();
    milliseconds read_and_move();
    milliseconds rest();
    milliseconds rest_between_turns(milliseconds pause);
    void move(const std::vector<SourceRow> &rows);
    void store_and_mark(const std::vector<SourceRow> &rows);
    bool store(const std::vector<SourceRow> &rows);
    void await_standby();
    void attend();
    void attend_process();
    bool has_failed() { return display_.counts().state == LaneState::backing_off; }
    void caught_up(milliseconds planned_sleep = {}) const
    {
        lane_entry(slot_).caught_up_at = Clock::now() + planned_sleep;
    }

    int slot_;
    const LaneIdentity &identity_;
    LaneDisplay display_{slot_, identity_};
    Backoff backoff_{250ms, 10s, static_cast<unsigned>(MyProcPid)};
    PollSchedule schedule_;
    Plan plan_;
    Clock::time_point plan_loaded_at_{};
    std::optional<SourceTable> source_;
    std::optional<SourceLease> lease_;
    KeptRows kept_{{identity_.relay_id, plan_, [this] { attend(); }, std::bind_front(&PullWorker::with_pull, this),
                    [this] { await_standby(); }}};
    Clock::time_point checked_at_{};
    Clock::time_point capture_checked_at_ = worker::notes::find_time(capture_check_note).value_or(Clock::time_point{});
    Advice hidden_rows_; // from the last check
    bool knows_too_large_rows_ = false;
    Clock::time_point has_room_until_{};
    std::string log_limit_; // that the pull waits at
    Clock::time_point last_row_at_ = worker::notes::find_time(last_row_note).value_or(Clock::now());
    std::vector<std::string> first_key_; // of the last read
    std::string marked_by_;              // the source's transaction that marked the last batch
    std::set<std::vector<std::string>> marked_keys_;
    int rereads_ = 0; // in a row
};

// A worker that yields keeps the lease for its next turn. Without the last mark, the next worker would read the latest
// rows again, and after a long pause, the log would no longer have the events that make them duplicates.
End PullWorker::run()
{
    End end = End::in_order;
    std::exception_ptr failure; // the server must not be called inside a catch block
    try {
        end = work_until_end();
    } catch (const Stopping &) {
    } catch (const Dismissed &) {
    } catch (const std::exception &) {
        failure = std::current_exception();
    }
    if (lease_ && end != End::yielded)
        lease_->release(kept_.seen());
    if (failure)
        std::rethrow_exception(failure);
    kept_.record();
    return end;
}

End PullWorker::work_until_end()
{
    if (lane_entry(slot_).caught_up_at.load() == Clock::time_point{})
        caught_up(); // the lag counts from the first start
    while (!exceeds_memory_limit(slot_, display_)) {
        milliseconds pause{};
        if (const auto delay = report_failure([&] { pause = work(); }))
            pause = report_failure([&] { kept_.record(); }).value_or(*delay); // the source may be down for long
        auto until = Clock::now() + pause;
        const std::uint32_t changes = config_changes();
        worker::report_next_work(Clock::now() + rest_between_turns(pause));
        do {
            if (const auto delay = report_failure([&] { attend(); }))
                until = Clock::now() + *delay;
            if (worker::yield_requested()) {
                worker::notes::add_time(last_row_note, last_row_at_);
                worker::notes::add_time(capture_check_note, capture_checked_at_);
                return End::yielded;
            }
            if (const auto left = std::chrono::ceil<milliseconds>(until - Clock::now()); left > 0ms)
                wait_for_latch(std::min<milliseconds>(left, 1s).count(), has_failed() ? Wait::retry : Wait::events);
        } while (Clock::now() < until && changes == config_changes());
    }
    log_memory_restart(display_);
    return End::in_order;
}

// How long the worker can do without a process, if workers take turns.
milliseconds PullWorker::rest_between_turns(milliseconds pause)
{
    if (has_failed())
        return failed_rest;
    const bool is_idle = pause >= std::min(plan_.max_poll_delay, PollSchedule::default_longest_pause);
    return is_idle ? std::max<milliseconds>(pause, idle_rest) : 0s;
}

void PullWorker::attend()
{
    if (lease_)
        lease_->renew();
    attend_process();
}

void PullWorker::attend_process()
{
    attend_server();
    outlive_crashes();
    display_.moved();
    if (stop_requested())
        throw Stopping();
    display_.show();
}

// Returns how long to pause if the step has failed.
std::optional<milliseconds> PullWorker::report_failure(const std::function<void()> &step)
{
    Retry retry;
    try {
        step();
        return std::nullopt;
    } catch (const SourceError &error) {
        retry = {.problem = error.what(), .hint = error.hint()};
    } catch (const pg::Error &error) {
        retry = {.problem = error.what(), .hint = error.hint()};
    } catch (const OptionError &error) {
        retry = {.problem = error.what(), .hint = error.hint()};
    }
    disconnect();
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
        connect();
    } else if (Clock::now() - checked_at_ >= time_between_checks()) {
        source_->refresh_shape();
        check_table();
    }
    if (!hold_lease())
        return watch_other_puller();

    if (plan_.keeps_rows())
        kept_.open(*source_, *lease_);
    if (display_.counts().state == LaneState::connecting)
        display_.enter(LaneState::relaying);
    check_capture();
    load_too_large_rows();
    const bool has_more_to_release = plan_.keeps_rows() && kept_.release(*source_);
    if (!log_limit_.empty() && !log_has_room())
        return wait_for_room();
    const milliseconds pause = read_and_move();
    return has_more_to_release ? 0ms : pause;
}

// A refusal is an exception, but the destinations must stop for it too.
bool PullWorker::hold_lease()
{
    std::exception_ptr failure; // the server must not be called inside a catch block
    try {
        if (lease_->hold())
            return true;
    } catch (const SourceError &) {
        failure = std::current_exception();
    }
    if (plan_.keeps_rows() && lease_->was_denied())
        kept_.stand_by();
    if (failure)
        std::rethrow_exception(failure);
    return false;
}

milliseconds PullWorker::read_and_move()
{
    const SourceTable::Batch batch = plan_.keeps_rows() ? kept_.read(*source_) : source_->read(SourceTable::max_rows);
    schedule_.note_search(batch.search_time);
    attend(); // a user who has raised the limit may send a large row again immediately
    if (plan_.max_row_bytes != pg::settings::kilobytes(pg::settings::max_message_size)) {
        load_plan();
        return 0ms;
    }
    if (batch.rows.empty())
        rereads_ = 0;
    else if (log_has_room())
        move(batch.rows);
    else
        return wait_for_room();
    if (rereads_ > 0)
        return PollSchedule::shortest_pause; // that was no progress
    backoff_.reset();
    // outbox.problems() takes a detail in these two states for the cause of an incomplete pull.
    display_.enter(batch.is_all ? LaneState::idle : LaneState::relaying, hidden_rows_.message);
    if (batch.is_all)
        return rest();
    has_room_until_ = {}; // a backlog can fill the log quickly
    return 0ms;
}

milliseconds PullWorker::time_between_checks() const
{
    return std::max(check_interval, pauses_per_check * std::max(schedule_.pause_for_cost(), saved_pause()));
}

void PullWorker::connect()
{
    if (!has_failed() && display_.counts().state != LaneState::idle)
        display_.enter(LaneState::connecting);
    source_.emplace(plan_, [this] { attend(); });
    if (has_failed())
        source_->start_with_one_row();
    check_table();
    lease_.emplace(identity_, plan_, source_->shape(), [this] { attend_process(); });
}

void PullWorker::disconnect()
{
    lease_.reset();
    source_.reset();
    knows_too_large_rows_ = false;
    kept_.close();
}

void PullWorker::check_table()
{
    const Advice found = source_->find_hidden_rows().value_or(Advice{});
    if (std::exchange(hidden_rows_, found) != found && !found.message.empty())
        display_.error(found.message, found.hint);
    checked_at_ = Clock::now();
    if (source_->passes_over_rows()) // nothing announces that a dead letter was discarded
        knows_too_large_rows_ = false;
}

// A row that is too large stays pending, and is passed over for as long as its dead letter exists. If the source keeps
// rows, it is moved to the kept ones instead, because the source would report a pending row as a stalled pull.
void PullWorker::load_too_large_rows()
{
    if (std::exchange(knows_too_large_rows_, true))
        return;
    std::vector<std::string> rows;
    if (!plan_.keeps_rows())
        in_transaction("reading the pull's dead letters", [&] {
            require_extension(identity_);
            rows = find_too_large_rows(identity_.relay_id, identity_.relay_name);
        });
    source_->pass_over_only(std::move(rows));
}

// The time is noted first, so that a check that fails cannot keep the pull from working.
void PullWorker::check_capture()
{
    if (!plan_.is_sql_edition || Clock::now() - capture_checked_at_ < capture_check_interval)
        return;
    capture_checked_at_ = Clock::now();
    const std::vector<SourceSession::Row> problems = find_capture_problems(source_->session());
    with_pull("recording the source's problems", [&] {
        pg::change("DELETE FROM outbox.pull_problem WHERE pull_id = $1", {identity_.relay_id});
        for (const SourceSession::Row &row : problems)
            pg::change("INSERT INTO outbox.pull_problem VALUES ($1, $2, $3) ON CONFLICT DO NOTHING",
                       {identity_.relay_id, in_database(row.at(1).value_or("") + ": " + row.at(2).value_or("")),
                        row.at(0) == "failing"});
    });
}

// With this lock, nothing is stored after outbox.untrack() has returned.
void PullWorker::with_pull(const char *activity, const std::function<void()> &body)
{
    static pg::Query<> lock_pull("SELECT FROM outbox.pull WHERE pull_id = $1 FOR KEY SHARE");
    in_transaction(activity, [&] {
        require_extension(identity_);
        if (lock_pull({identity_.relay_id}).empty())
            throw Gone("the pull has ended");
        pg::call([] {
            set_config_option("synchronous_commit", "local", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_LOCAL, true, 0,
                              false);
        });
        body();
    });
}

bool PullWorker::log_has_room()
{
    if (Clock::now() < has_room_until_)
        return true;
    in_transaction("checking the size of the log", [&] {
        require_extension(identity_);
        log_limit_ = relay::nearby_log_limit();
    });
    if (log_limit_.empty())
        has_room_until_ = Clock::now() + room_interval;
    return log_limit_.empty();
}

milliseconds PullWorker::wait_for_room()
{
    backoff_.reset();
    display_.enter(LaneState::holding, log_limit_);
    return room_interval;
}

// No row is pending. A sleep is what the user has asked for, so it does not count as lag.
milliseconds PullWorker::rest()
{
    // Without a beat of the lease, the source would take its kept rows for those of a lost server.
    const milliseconds longest_pause = plan_.keeps_rows() && kept_.has_rows()
                                           ? std::min(plan_.max_poll_delay, SourceLease::interval)
                                           : plan_.max_poll_delay;
    const milliseconds idle_pause = PollSchedule::pause_after(Clock::now() - last_row_at_, longest_pause);
    // The full searches take half of what a slow source may spend on polls, so the others must be few.
    const milliseconds pause = std::max({idle_pause, std::min<milliseconds>(schedule_.pause_for_cost(), slowest_poll),
                                         std::min(saved_pause(), PollSchedule::default_longest_pause)});
    const bool sleeps = idle_pause >= shortest_sleep;
    if (sleeps)
        disconnect();
    caught_up(sleeps ? pause : 0ms);
    return pause;
}

void PullWorker::move(const std::vector<SourceRow> &rows)
{
    if (plan_.keeps_rows()) {
        store(rows);
        kept_.note_stored(rows);
    } else {
        store_and_mark(rows);
    }
    last_row_at_ = Clock::now();
}

void PullWorker::store_and_mark(const std::vector<SourceRow> &rows)
{
    // Such a row would make a new event each time that it is marked. The key is compared too, because the source can
    // reuse a transaction ID after a crash.
    const auto was_marked = [&](const SourceRow &row) {
        return row.xmin == marked_by_ && marked_keys_.contains(row.key);
    };
    if (std::ranges::any_of(rows, was_marked))
        throw_still_pending();
    source_->flush_commits();
    const bool has_duplicates = store(rows);
    const bool is_reread = std::exchange(first_key_, rows.front().key) == rows.front().key && has_duplicates;
    rereads_ = is_reread ? rereads_ + 1 : 0;
    await_standby();
    marked_by_ = source_->settle(rows);
    marked_keys_.clear();
    for (const SourceRow &row : rows)
        marked_keys_.insert(row.key);
    if (rereads_ >= max_rereads)
        throw_still_pending();
}

// Nothing announces a change of the foreign table, so the plan is compared regularly.
void PullWorker::load_plan()
{
    // Stored options without the field transaction_id were made without it, so it must not be guessed now.
    static pg::Query<Oid, std::string, bool> select(R"sql(
        SELECT target::oid, jsonb_set(p.options, '{columns}', '{"transaction_id": null}' || coalesce(p.options -> 'columns', '{}')),
               paused OR restored
          FROM outbox.pull AS p JOIN outbox.destination_state ON kind = 'pull' AND id = pull_id WHERE pull_id = $1)sql");
    Plan plan;
    in_transaction("reading the pull's options", [&] {
        require_extension(identity_);
        const auto rows = select({identity_.relay_id});
        if (rows.empty())
            throw Gone("the pull has ended");
        const auto &[table, options, is_paused] = rows.front();
        if (is_paused)
            throw Dismissed("the pull is paused");
        plan = make_plan(examine_foreign_table(table, options));
    });
    plan_loaded_at_ = Clock::now();
    if (plan == plan_)
        return;
    disconnect();
    plan_ = std::move(plan);
}

// The lag grows only if that puller makes no progress. It leaves a row that is too large, and this server has no dead
// letter for that row, so the row must be read again after a takeover.
milliseconds PullWorker::watch_other_puller()
{
    const SourceTable::Batch batch = source_->read(1);
    schedule_.note_search(batch.search_time);
    if (!batch.rows.empty() && batch.rows.front().is_too_large)
        source_->pass_over(batch.rows.front());
    knows_too_large_rows_ = false;
    if (batch.rows.empty() || std::exchange(first_key_, batch.rows.front().key) != batch.rows.front().key)
        caught_up();
    backoff_.reset();
    display_.enter(LaneState::waiting_for_lease, "another server has the lease at the source");
    return std::clamp<milliseconds>(schedule_.pause_for_cost(), SourceLease::interval, slowest_poll);
}

// The commit is flushed before it is visible, so a duplicate is durable too. Returns whether there was one.
bool PullWorker::store(const std::vector<SourceRow> &rows)
{
    Appended appended;
    with_pull("appending pulled rows", [&] {
        appended = plan_.keeps_rows() ? kept_.append(identity_.relay_name, rows)
                                      : append_rows({identity_.relay_id, identity_.relay_name, plan_, ""}, rows);
    });
    display_.counts().published += appended.events;
    display_.counts().republished += appended.duplicates;
    if (!appended.errors.empty()) // the message can quote the row, so it stays out of the statistics
        pg::warn("outbox_relay: " + display_.name() + ": " + std::to_string(appended.errors.size()) +
                     " invalid rows became dead letters, the first because: " + appended.errors.front(),
                 "See outbox.dead_letters.");
    return appended.duplicates > 0;
}

// After a failover, the standby would have neither the events nor pending rows to make them from.
void PullWorker::await_standby()
{
    log::StandbyGate standby;
    standby.close(Clock::now());
    while (!standby.poll()) {
        const auto now = Clock::now();
        if (standby.is_overdue(now))
            display_.enter(LaneState::holding, stats::awaiting_standby);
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

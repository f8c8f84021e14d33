// The job worker runs the backfills and replays of a database in turn, one chunk at a time. The keeper has it started
// when there is a job, and it exits when none is left. It only appends events to the log, and watches how fast the
// receiver's lanes settle them, so that a job never gets far ahead of live events.
#include "jobs/chunk_size.hpp"
#include "jobs/job.hpp"
#include "log/event.hpp"
#include "log/write/written_events.hpp"
#include "worker/notes.hpp"
#include "worker/turns.hpp"
#include "worker/worker.hpp"

extern "C" {
#include "access/xact.h"
#include "storage/ipc.h"
PGDLLEXPORT void outbox_jobs_main(Datum argument);
}

#include <algorithm>
#include <chrono>
#include <climits>
#include <deque>
#include <map>

namespace outbox::jobs {

namespace {

// Limits the unsettled events of a job to about one second of its receiver's work, because live events queue behind
// them. The window grows while chunks settle within that second, and shrinks otherwise.

class SendWindow {
  public:
    using Time = std::chrono::steady_clock::time_point;

    struct Chunk {
        std::uint64_t xid;
        log::EventId last;
        int events;
        Time sent_at;
    };

    // Continues the window of an earlier worker: nothing is allowed until the last event that it wrote is settled.
    void resume(int size, std::uint64_t xid, log::EventId last, Time now)
    {
        size_ = std::clamp(size, smallest, largest);
        add({xid, last, size_ / 2, now});
        is_resuming_ = true;
    }
    int size() const { return size_; }

    // The receiver is waiting for a worker slot, which says nothing about its speed.
    void restart_clock(Time now)
    {
        for (Chunk &chunk : chunks_)
            chunk.sent_at = now;
    }

    void add(const Chunk &chunk)
    {
        chunks_.push_back(chunk);
        unsettled_ += chunk.events;
    }

    template <typename F>
    void settle(Time now, F &&is_settled)
    {
        for (; !chunks_.empty() && is_settled(chunks_.front()); chunks_.pop_front()) {
            const int events = chunks_.front().events;
            unsettled_ -= events;
            is_resuming_ = false;
            size_ = std::clamp(size_ + (is_late(now) ? -events / 2 : 2 * events), smallest, largest);
        }
    }

    // How many events the next chunk may have, if the receiver has this much room.
    int allowance(Time now, int room) const
    {
        return is_resuming_ || is_late(now) || unsettled_ >= size_ ? 0 : std::clamp(room - unsettled_, 0, size_ / 2);
    }

    bool is_late(Time now) const { return !chunks_.empty() && now - chunks_.front().sent_at > std::chrono::seconds(1); }

  private:
    // Two chunks of the smallest size, so that one can be written while the other is delivered.
    static constexpr int smallest = 32;
    // It bounds the delay of live events if a fast receiver suddenly slows down.
    static constexpr int largest = 20'000;

    std::deque<Chunk> chunks_;
    int unsettled_ = 0;
    int size_ = smallest;
    bool is_resuming_ = false;
};

// What the view outbox.jobs says about a job that waits or has failed. C++ regime, inside a transaction.
//
// These change nothing if the job is no longer running, or if a user has locked its row to cancel it.

void store(JobId id, const char *state, const std::string &detail, const pg::Value &sqlstate = {})
{
    pg::change(R"sql(
        UPDATE outbox.job SET state = $2, detail = $3, sqlstate = $4, finished_at = CASE $2 WHEN 'failed' THEN clock_timestamp() END
         WHERE job_id = (SELECT job_id FROM outbox.job
                          WHERE job_id = $1 AND state = 'running' AND (state, detail) IS DISTINCT FROM ($2, $3)
                            FOR UPDATE SKIP LOCKED))sql",
               {id, state, detail, sqlstate});
}

// The view shows an error of user code to most roles as its SQLSTATE.
void store_error(JobId id, const char *state, const std::exception &error)
{
    const auto *of_user = dynamic_cast<const UserCodeError *>(&error);
    store(id, state, error.what(), of_user ? pg::Value(unpack_sql_state(of_user->sqlstate())) : std::nullopt);
}

void show_waiting(JobId id, const std::string &reason)
{
    store(id, "running", reason);
}

// The job keeps running, and will try again.
void show_error(JobId id, const std::exception &error)
{
    store_error(id, "running", error);
}

// Ends the job.
void mark_failed(JobId id, const std::exception &error)
{
    store_error(id, "failed", error);
}

using namespace std::chrono_literals;
using relay::Clock;
using relay::in_transaction;

constexpr auto chunk_timeout = 1min; // a user's filter or rule may never return

// Nothing announces that a receiver has settled events, so a job that waits for it polls.
constexpr auto window_poll = 50ms; // the receiver is working, and will soon have room
// During a stall, the interval is a quarter of the time so far. So a long stall is cheap, and its end is noticed soon.
constexpr auto shortest_stall_poll = 250ms;
constexpr auto longest_stall_poll = 5s;
constexpr auto paused_poll = 1min; // resuming the receiver wakes the worker

constexpr auto lock_retry = 100ms;
constexpr auto failure_retry = 1s; // matters only if the job's row was locked, so that it could not be marked as failed

// Concurrent jobs could overflow the backlog of a webhook.
constexpr const char *runnable_jobs = R"sql(
SELECT unnest((array_agg(job_id ORDER BY job_id))[:CASE WHEN webhook_id IS NULL THEN 4 ELSE 1 END])
  FROM outbox.job WHERE state = 'running' GROUP BY relay_id, webhook_id)sql";

bool is_temporary(const pg::Error &error)
{
    const int category = ERRCODE_TO_CATEGORY(error.sqlstate());
    return error.sqlstate() == ERRCODE_LOCK_NOT_AVAILABLE || category == ERRCODE_TRANSACTION_ROLLBACK ||
           category == ERRCODE_INSUFFICIENT_RESOURCES;
}

// Calls visit(entry) for each lane of the relay that has yielded its process.
template <typename F>
void for_each_absent_lane(int relay_id, F &&visit)
{
    relay::for_each_slot(relay::WorkerKind::lane, MyDatabaseId, [&](relay::WorkerSlot &entry, int) {
        if (entry.key.id == relay_id && entry.enabled && entry.pid == 0)
            visit(entry);
    });
}

class JobRunner {
  public:
    explicit JobRunner(JobId id) : id_(id), due_(worker::notes::find_time(rate_note()).value_or(Clock::time_point{}))
    {
        worker::notes::remove(rate_note());
    }

    // Until a chunk has run in this turn, the size is that of the last turn.
    int window_size() const { return has_begun_ ? window_.size() : relay::own_slot().turn.last_chunk.window_size; }
    // Something has changed, so waiting for the receiver may be over.
    void wake() { due_ = stalled_since_ ? Clock::time_point{} : due_; }

    // A change or another job can bring the worker back before max_rate allows the next chunk.
    void prepare_to_yield() const
    {
        if (!stalled_since_)
            worker::notes::add_time(rate_note(), due_);
    }

    // Returns when to call it again.
    Clock::time_point step()
    {
        if (Clock::now() < due_)
            return due_;
        try {
            run_chunk();
        } catch (const pg::Error &error) {
            if (!relay::stop_requested())
                is_temporary(error) ? back_off(error) : fail(error);
        } catch (const std::exception &error) {
            fail(error);
        }
        return due_;
    }

  private:
    std::string rate_note() const { return "next chunk of job " + std::to_string(id_); }

    void run_chunk()
    {
        const auto started = Clock::now();
        SendWindow::Chunk chunk{.sent_at = started};
        const relay::StatementLimit limit(chunk_timeout);
        in_transaction("running a job", [&] {
            Job job = load_job(id_);
            const int size = size_or_wait(job, started);
            if (size == 0)
                return;
            const Progress progress = OidIsValid(job.table) ? backfill_chunk(job, size) : replay_chunk(job, size);
            save_progress(job, progress);
            log::wake_lanes_of_all_keys(); // Receiver::has_settled() asks every lane
            chunk.last = progress.last_event;
            chunk.xid = U64FromFullTransactionId(GetTopFullTransactionIdIfAny());
            chunk.events = progress.emitted;
            size_.adapt(size, progress.scanned - progress.emitted, Clock::now() - started);
            if (job.options.max_rate > 0)
                due_ = started + Clock::duration(1s) * progress.emitted / job.options.max_rate;
        });
        if (chunk.events == 0)
            return;
        window_.add(chunk);
        relay::own_slot().turn.last_chunk.xid = chunk.xid;
        relay::own_slot().turn.last_chunk.last_id = chunk.last.value;
    }

    // An earlier worker may have left events unsettled. Without this, every turn would add more.
    void resume_window(const Job &job, Clock::time_point now)
    {
        const auto &chunk = relay::own_slot().turn.last_chunk;
        if (chunk.xid == 0 || !pg::select_value<bool>("SELECT emitted > 0 FROM outbox.job WHERE job_id = $1", {id_}))
            return;
        window_.resume(chunk.window_size, chunk.xid, {chunk.last_id}, now);
        for_each_absent_lane(job.receiver.relay_id(), relay::request_worker); // the chunk may be another job's
    }

    void update_window(const Job &job, Clock::time_point now)
    {
        if (!std::exchange(has_begun_, true))
            resume_window(job, now);
        for_each_absent_lane(job.receiver.relay_id(), [&](const relay::WorkerSlot &entry) {
            if (entry.turn.waiting_since)
                window_.restart_clock(now);
        });
        window_.settle(now,
                       [&](const SendWindow::Chunk &sent) { return job.receiver.has_settled(sent.xid, sent.last); });
    }

    // Returns the size of the next chunk. If the receiver is behind, it returns 0 and sets the time of the next look.
    int size_or_wait(const Job &job, Clock::time_point now)
    {
        update_window(job, now);
        const int room = job.receiver.room(id_);
        if (room <= 0 || window_.is_late(now)) {
            report_stall(job, room <= 0, now);
            return 0;
        }
        stalled_since_.reset();
        const int size = size_.next(window_.allowance(now, room), room, job.options.max_rate);
        if (size == 0)
            due_ = now + window_poll; // a full window is normal, and is not reported
        return size;
    }

    void report_stall(const Job &job, bool receiver_is_full, Clock::time_point now)
    {
        const Clock::time_point since = stalled_since_.value_or(now);
        stalled_since_ = since;
        show_waiting(id_, receiver_is_full && !job.receiver.webhook_id()
                              ? "waiting for parked or dead events: see outbox.parked"
                              : "waiting for the receiver to catch up: see outbox.health()");
        if (job.receiver.is_paused())
            due_ = now + paused_poll;
        else
            due_ = now + std::clamp<Clock::duration>((now - since) / 4, shortest_stall_poll, longest_stall_poll);
    }

    // A smaller chunk is tried immediately. Only a chunk of one row waits.
    void back_off(const pg::Error &error)
    {
        if (size_.shrink())
            return;
        due_ = Clock::now() + lock_retry;
        in_transaction("running a job", [&] {
            if (error.sqlstate() == ERRCODE_LOCK_NOT_AVAILABLE)
                show_waiting(id_, "waiting for a lock");
            else
                show_error(id_, error);
        });
    }

    void fail(const std::exception &error)
    {
        due_ = Clock::now() + failure_retry;
        in_transaction("running a job", [&] { mark_failed(id_, error); });
        pg::warn("outbox_relay: job " + std::to_string(id_) + " failed: " + error.what());
    }

    JobId id_;
    SendWindow window_;
    ChunkSize size_;
    Clock::time_point due_;
    bool has_begun_ = false;
    std::optional<Clock::time_point> stalled_since_;
};

relay::End run_jobs()
{
    std::map<JobId, JobRunner> runners;
    while (!relay::stop_requested()) {
        relay::attend_server();
        const bool woken = relay::own_slot().requested.exchange(false);
        std::vector<std::tuple<JobId>> running;
        in_transaction("looking for jobs", [&] { running = pg::select<JobId>(runnable_jobs); });
        if (running.empty())
            break;
        std::erase_if(runners,
                      [&](const auto &entry) { return std::ranges::count(running, std::tuple(entry.first)) == 0; });
        auto due = Clock::time_point::max();
        int window_size = INT_MAX;
        for (const auto &[id] : running) {
            JobRunner &runner = runners.try_emplace(id, id).first->second;
            if (woken)
                runner.wake();
            if (!relay::stop_requested())
                due = std::min(due, runner.step());
            window_size = std::min(window_size, runner.window_size());
        }
        worker::report_next_work(due);
        if (worker::yield_requested()) {
            relay::own_slot().turn.last_chunk.window_size = window_size;
            for (const auto &[id, runner] : runners)
                runner.prepare_to_yield();
            return relay::End::yielded;
        }
        if (!relay::stop_requested())
            relay::wait_for_latch(due, relay::Wait::room);
    }
    return relay::End::obsolete;
}

relay::End how_it_ends = relay::End::failed;

} // namespace

} // namespace outbox::jobs

void outbox_jobs_main(Datum argument)
{
    using namespace outbox;
    using relay::WorkerKind;
    pg::entry([&] {
        relay::begin_worker();
        const auto key = relay::attach_worker(WorkerKind::jobs, DatumGetInt32(argument));
        if (!key)
            return;
        before_shmem_exit(
            [](int, Datum slot) { detach_worker(WorkerKind::jobs, DatumGetInt32(slot), jobs::how_it_ends); }, argument);
        relay::connect_to_database(key->database);
        relay::end_statements_on_stop();
        jobs::how_it_ends = jobs::run_jobs();
    });
    proc_exit(0);
}

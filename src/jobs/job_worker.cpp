// The job worker runs the backfills and replays of a database in turn, one chunk at a time. It exits when none is left.
#include "jobs/job.hpp"
#include "jobs/send_window.hpp"
#include "pg/catalog_version.hpp"
#include "worker/notes.hpp"
#include "worker/turns.hpp"
#include "worker/worker.hpp"

#include <climits>
#include <map>

extern "C" {
#include "access/xact.h"
#include "storage/ipc.h"

PGDLLEXPORT void outbox_jobs_main(Datum argument);
}

namespace outbox::jobs {

namespace {

using namespace std::chrono_literals;
using relay::Clock;
using relay::in_transaction;

constexpr int min_chunk_size = 16; // unless a row is locked
constexpr int max_chunk_size = 1000;
constexpr auto chunk_time = 50ms; // how long the application should wait for a row at most
constexpr auto chunk_timeout = 1min;
constexpr auto paused_interval = 1min; // with the catalog of 1.2, resuming the receiver wakes the worker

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
    explicit JobRunner(JobId id) : id_(id), due_(relay::notes::find_time(rate_note()).value_or(Clock::time_point{}))
    {
        relay::notes::remove(rate_note());
    }

    // Until a chunk has run in this turn, the size is that of the last turn.
    int window_size() const { return has_begun_ ? window_.size() : relay::own_slot().turn.last_chunk.window_size; }
    // Something has changed, so waiting for the receiver may be over.
    void wake() { due_ = is_stalled_ ? Clock::time_point{} : due_; }

    // A change or another job can bring the worker back before max_rate allows the next chunk.
    void prepare_to_yield() const
    {
        if (!is_stalled_)
            relay::notes::add_time(rate_note(), due_);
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
            const int size = next_size(job, started);
            if (size == 0)
                return;
            const Progress progress = OidIsValid(job.table) ? backfill_chunk(job, size) : replay_chunk(job, size);
            save_progress(job, progress);
            chunk.last = progress.last_event;
            chunk.xid = U64FromFullTransactionId(GetTopFullTransactionIdIfAny());
            chunk.events = progress.emitted;
            filtered_ = progress.scanned - progress.emitted;
            size_ = std::clamp<int>(static_cast<int>(size * chunk_time / (Clock::now() - started + 1us)),
                                    std::min(2 * size_, min_chunk_size), std::min(2 * size_, max_chunk_size));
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

    // 0: the receiver is behind.
    int next_size(const Job &job, Clock::time_point now)
    {
        if (!std::exchange(has_begun_, true))
            resume_window(job, now);
        for_each_absent_lane(job.receiver.relay_id(), [&](const relay::WorkerSlot &entry) {
            if (entry.turn.waiting_since)
                window_.restart_clock(now);
        });
        window_.settle(now,
                       [&](const SendWindow::Chunk &sent) { return job.receiver.has_settled(sent.xid, sent.last); });
        const int room = job.receiver.room(id_);
        const int allowed = window_.allowance(now, room);
        const int size = allowed > 0 ? std::min({size_, allowed + filtered_, room}) : 0;
        const bool was_stalled = std::exchange(is_stalled_, room <= 0 || window_.is_late(now));
        if (is_stalled_) {
            stalled_since_ = was_stalled ? stalled_since_ : now;
            show("running", room <= 0 && !job.receiver.webhook_id()
                                ? "waiting for parked or dead events: see outbox.parked"
                                : "waiting for the receiver to catch up: see outbox.health()");
            due_ = now + (job.receiver.is_paused() && pg::has_catalog(pg::Catalog::v1_2)
                              ? paused_interval
                              : std::clamp<Clock::duration>((now - stalled_since_) / 4, 250ms, 5s));
        } else if (size == 0) {
            due_ = now + 50ms;
        }
        return job.options.max_rate > 0
                   ? std::min(size, job.options.max_rate / 10 + 1 + std::min(filtered_, job.options.max_rate))
                   : size;
    }

    // Smaller chunks get past the rows before a locked one, and a chunk of one row waits for it.
    void back_off(const pg::Error &error)
    {
        if (std::exchange(size_, (size_ + 3) / 4) > 1)
            return;
        due_ = Clock::now() + 100ms;
        in_transaction("running a job", [&] {
            error.sqlstate() == ERRCODE_LOCK_NOT_AVAILABLE ? show("running", "waiting for a lock")
                                                           : show_error("running", error);
        });
    }

    void fail(const std::exception &error)
    {
        due_ = Clock::now() + 1s;
        in_transaction("running a job", [&] { show_error("failed", error); });
        pg::warn("outbox_relay: job " + std::to_string(id_) + " failed: " + error.what());
    }

    // The view shows an error of user code to most roles as its SQLSTATE. An older view cannot hide the message, so
    // only the server log has it then.
    void show_error(const char *state, const std::exception &error) const
    {
        const auto *of_user = dynamic_cast<const UserCodeError *>(&error);
        if (of_user == nullptr)
            return show(state, error.what());
        const std::string sqlstate = unpack_sql_state(of_user->sqlstate());
        show(state, pg::has_catalog(pg::Catalog::v1_2) ? error.what() : "backfill failed (SQLSTATE " + sqlstate + ")",
             sqlstate);
    }

    void show(const char *state, const std::string &detail, const pg::Value &sqlstate = {}) const
    {
        const std::int64_t changed = pg::change(R"sql(
            UPDATE outbox.job SET state = $2, detail = $3, finished_at = CASE $2 WHEN 'failed' THEN clock_timestamp() END
             WHERE job_id = (SELECT job_id FROM outbox.job
                              WHERE job_id = $1 AND state = 'running' AND (state, detail) IS DISTINCT FROM ($2, $3)
                                FOR UPDATE SKIP LOCKED))sql",
                                                {id_, state, detail});
        if (changed > 0 && pg::has_catalog(pg::Catalog::v1_2))
            pg::change("UPDATE outbox.job SET sqlstate = $2 WHERE job_id = $1", {id_, sqlstate});
    }

    JobId id_;
    SendWindow window_;
    int size_ = min_chunk_size;
    int filtered_ = 0; // rows of the last chunk that made no event
    Clock::time_point due_;
    bool has_begun_ = false;
    bool is_stalled_ = false;
    Clock::time_point stalled_since_;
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
        relay::report_next_work(due);
        if (relay::yield_requested()) {
            relay::own_slot().turn.last_chunk.window_size = window_size;
            for (const auto &[id, runner] : runners)
                runner.prepare_to_yield();
            return relay::End::yielded;
        }
        if (!relay::stop_requested())
            relay::wait_for_latch(
                std::max(std::chrono::ceil<std::chrono::milliseconds>(due - Clock::now()), 0ms).count(),
                relay::Wait::room);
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

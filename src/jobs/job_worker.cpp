// The job worker runs the backfills and replays of a database in turn, one chunk at a time. It exits when none is left.
#include "jobs/job.hpp"
#include "jobs/send_window.hpp"
#include "pg/extension.hpp"
#include "worker/registry.hpp"
#include "worker/worker.hpp"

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

class JobRunner {
  public:
    explicit JobRunner(JobId id) : id_(id) {}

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
        if (chunk.events > 0)
            window_.add(chunk);
    }

    // 0: the receiver is behind.
    int next_size(const Job &job, Clock::time_point now)
    {
        window_.settle(now,
                       [&](const SendWindow::Chunk &sent) { return job.receiver.has_settled(sent.xid, sent.last); });
        const int room = job.receiver.room(id_);
        const int allowed = window_.allowance(now, room);
        const int size = allowed > 0 ? std::min({size_, allowed + filtered_, room}) : 0;
        const bool stalled = room <= 0 || window_.is_late(now);
        if (stalled)
            show("running", room <= 0 && !job.receiver.webhook_id()
                                ? "waiting for parked or dead events: see outbox.parked"
                                : "waiting for the receiver to catch up: see outbox.health()");
        if (size == 0)
            due_ = now + (stalled ? 250ms : 50ms);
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
        show(state, has_sqlstate() ? error.what() : "backfill failed (SQLSTATE " + sqlstate + ")", sqlstate);
    }

    static bool has_sqlstate()
    {
        return pg::call([] { return pg::has_catalog_1_2(); });
    }

    void show(const char *state, const std::string &detail, const pg::Value &sqlstate = {}) const
    {
        const std::int64_t changed = pg::change(R"sql(
            UPDATE outbox.job SET state = $2, detail = $3, finished_at = CASE $2 WHEN 'failed' THEN clock_timestamp() END
             WHERE job_id = (SELECT job_id FROM outbox.job
                              WHERE job_id = $1 AND state = 'running' AND (state, detail) IS DISTINCT FROM ($2, $3)
                                FOR UPDATE SKIP LOCKED))sql",
                                                {id_, state, detail});
        if (changed > 0 && has_sqlstate())
            pg::change("UPDATE outbox.job SET sqlstate = $2 WHERE job_id = $1", {id_, sqlstate});
    }

    JobId id_;
    SendWindow window_;
    int size_ = min_chunk_size;
    int filtered_ = 0; // rows of the last chunk that made no event
    Clock::time_point due_;
};

void run_jobs()
{
    std::map<JobId, JobRunner> runners;
    do {
        relay::attend_server();
        std::vector<std::tuple<JobId>> running;
        in_transaction("looking for jobs", [&] { running = pg::select<JobId>(runnable_jobs); });
        std::erase_if(runners,
                      [&](const auto &entry) { return std::ranges::count(running, std::tuple(entry.first)) == 0; });
        auto due = Clock::now() + (running.empty() ? 0s : 1s);
        for (const auto &[id] : running)
            if (!relay::stop_requested())
                due = std::min(due, runners.try_emplace(id, id).first->second.step());
        relay::wait_for_latch(std::max(std::chrono::ceil<std::chrono::milliseconds>(due - Clock::now()), 0ms).count(),
                              relay::Wait::room);
    } while (!runners.empty() && !relay::stop_requested());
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
        jobs::run_jobs();
        jobs::how_it_ends = relay::End::obsolete;
    });
    proc_exit(0);
}

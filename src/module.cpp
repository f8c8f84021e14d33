// The front door: the server loads the library here, and the parts are hooked up.
#include "capture/watch/trigger_watch.hpp"
#include "capture/guard/hooks.hpp"
#include "capture/write/write_hooks.hpp"
#include "capture/event/statement_tags.hpp"
#include "capture/event/trace_context.hpp"
#include "consumer/shared_lane.hpp"
#include "consumer/statement.hpp"
#include "capture/write/schedule.hpp"
#include "log/write/written_events.hpp"
#include "log/write/clock.hpp"
#include "log/commit_time.hpp"
#include "log/slice_writers.hpp"
#include "log/truncate_guard.hpp"
#include "pg/extension.hpp"
#include "pg/guard.hpp"
#include "pg/roles/function_plans.hpp"
#include "pg/roles/own_rows.hpp"
#include "pg/secret_statements.hpp"
#include "pg/settings.hpp"
#include "relay/store/claim_board.hpp"
#include "replica/apply_status.hpp"
#include "supervisor/utility_hook.hpp"
#include "supervisor/launcher.hpp"
#include "worker/commit_wakeup.hpp"
#include "worker/crash_mark.hpp"
#include "worker/notes.hpp"
#include "worker/registry.hpp"
#include "worker/restore_mark.hpp"
#include "worker/schedule_alarm.hpp"
#include "stats/capture_stats.hpp"
#include "stats/lane_stats.hpp"
#include "stats/stats_file.hpp"
#include "transport/amqp/amqp_url.hpp"
#include "transport/http/address_policy.hpp"

extern "C" {
#include "storage/ipc.h"
#include "storage/lwlock.h"
#include "storage/shmem.h"

PG_MODULE_MAGIC;

PGDLLEXPORT void _PG_init(); // NOLINT: the server looks for this name
}

namespace {

shmem_request_hook_type previous_shmem_request;
shmem_startup_hook_type previous_shmem_startup;

auto shared_areas()
{
    return std::array{outbox::log::clock_area(),
                      outbox::log::commit_times_area(),
                      outbox::log::slice_writers_area(),
                      outbox::relay::registry_area(),
                      outbox::relay::claim_board_area(),
                      outbox::stats::lane_stats_area(),
                      outbox::stats::capture_stats_area(),
                      outbox::worker::lane_interests_area(),
                      outbox::worker::notes::shared_area(),
                      outbox::worker::restore_mark_area(),
                      outbox::replica::apply_status_area(),
                      outbox::consumer::shared_lanes_area()};
}

void request_shmem()
{
    if (previous_shmem_request != nullptr)
        previous_shmem_request();
    for (const auto &area : shared_areas()) {
        RequestAddinShmemSpace(area.size);
        if (area.locks > 0)
            RequestNamedLWLockTranche(area.name, area.locks);
    }
}

void attach_shmem()
{
    if (previous_shmem_startup != nullptr)
        previous_shmem_startup();
    LWLockAcquire(AddinShmemInitLock, LW_EXCLUSIVE);
    for (const auto &area : shared_areas()) {
        bool found = false;
        void *memory = ShmemInitStruct(area.name, area.size, &found);
        if (!found)
            std::memset(memory, 0, area.size);
        area.attach(memory, !found, area.locks > 0 ? GetNamedLWLockTranche(area.name) : nullptr);
    }
    LWLockRelease(AddinShmemInitLock);
    outbox::worker::find_restore_mark();
    outbox::stats::keep_stats();
    outbox::relay::count_crashes_at_exit();
}

bool find_url_problem(const char *url, const char **problem, const char **hint)
{
    // The texts are copied out of the exception before its catch block closes.
    static char kept_problem[512];
    static char kept_hint[512];
    try {
        outbox::transport::parse_amqp_url(url);
        return false;
    } catch (const outbox::transport::UrlError &error) {
        strlcpy(kept_problem, error.what(), sizeof(kept_problem));
        strlcpy(kept_hint, error.hint().c_str(), sizeof(kept_hint));
    } catch (const std::exception &error) {
        strlcpy(kept_problem, error.what(), sizeof(kept_problem));
        kept_hint[0] = '\0';
    }
    *problem = kept_problem;
    *hint = kept_hint[0] != '\0' ? kept_hint : nullptr;
    return true;
}

} // namespace

void _PG_init()
{
    outbox::pg::install_secret_statement_hook();
    // Loaded later, by LOAD or a first call: too late for shared memory. What needs it raises an error by itself.
    if (!process_shared_preload_libraries_in_progress)
        return;

    outbox::pg::mark_preloaded();
    outbox::capture::install_statement_tags();
    outbox::worker::define_restore_settings();
    outbox::pg::settings::define(
        find_url_problem, [](const char *text) { return outbox::capture::is_traceparent(text); },
        [](const char *text) { return outbox::capture::is_tracestate(text); },
        [](const char *text) {
            return outbox::pg::entry([&] { return outbox::transport::AddressPolicy::parse(text).has_value(); });
        });

    previous_shmem_request = shmem_request_hook;
    shmem_request_hook = request_shmem;
    previous_shmem_startup = shmem_startup_hook;
    shmem_startup_hook = attach_shmem;

    outbox::log::on_events_committed = outbox::worker::wake_lanes;
    outbox::capture::on_event_scheduled = outbox::worker::set_alarm_at_commit;
    outbox::log::install_truncate_guard();
    outbox::pg::install_planner_and_function_hooks();
    outbox::pg::install_executor_hook();
    outbox::capture::install_write_hooks();
    outbox::capture::install_ddl_hook();
    outbox::capture::install_object_hook();
    outbox::capture::install_trigger_watch();
    outbox::consumer::install_statement_hook();
    outbox::relay::install_utility_hook();
    outbox::replica::install_apply_hooks();

    // pg_upgrade starts both servers with the library: nothing may be relayed there.
    if (!IsBinaryUpgrade)
        outbox::relay::register_launcher();
}

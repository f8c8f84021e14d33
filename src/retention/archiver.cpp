// The archiver: takes the events of full slices to where outbox.archive_to() says, one slice after the other, and ends
// when none is left. Its keeper starts it, and truncates what it has archived.
//
// A slice that is archived takes no more events. While a writer that still had it in mind has not ended, others have
// their turn: whoever takes a lock on it after that has learned that the ring has turned.
//
// Into a table events go a page at a time, each with the note of how far they have come in its transaction. A foreign
// table commits on its own, and a command gets its slice as a whole, so these two may get events again after a failure.
//
// An archive may hang: one that takes nothing for outbox_relay.archive_timeout has failed. If the server stops, or
// another archive is set (housekeeping.cpp), the archiver is ended in the middle of whatever it waits for.
#include "retention/archiver.hpp"

#include "log/read/slice_reader.hpp"
#include "pg/extension.hpp"
#include "pg/typed_query.hpp"
#include "pg/settings.hpp"
#include "retention/archive.hpp"
#include "base/child_process.hpp"
#include "relay/message/envelope.hpp"
#include "base/json_text.hpp"
#include "base/option_error.hpp"
#include "worker/turns.hpp"
#include "worker/wait_set.hpp"
#include "worker/worker.hpp"

#include <cerrno>

#include <fcntl.h>
#include <unistd.h>

extern "C" {
#include "commands/dbcommands.h"
#include "storage/ipc.h"
#include "utils/lsyscache.h"

PGDLLEXPORT void outbox_archiver_main(Datum argument);
}

namespace outbox::relay {

namespace {

constexpr std::int64_t page = 2'000; // events
constexpr std::size_t page_bytes = std::size_t{4} * 1024 * 1024;
constexpr long exit_poll = 50; // milliseconds
constexpr const char *too_late = "it has taken nothing for longer than outbox_relay.archive_timeout";

// The worker was asked to end in the middle of a slice, or somebody has set another archive: no failure.
class Stopped : public std::runtime_error {
  public:
    Stopped() : std::runtime_error("the archiver was asked to end") {}
};

// How long an archive has taken nothing.
class Patience {
  public:
    using Clock = std::chrono::steady_clock;

    static std::chrono::seconds limit() { return std::chrono::seconds(pg::settings::archive_timeout); }
    void renew() { since_ = Clock::now(); }
    void check() const
    {
        if (limit().count() > 0 && Clock::now() - since_ > limit())
            throw std::runtime_error(too_late);
    }

  private:
    Clock::time_point since_ = Clock::now();
};

void attend()
{
    attend_server();
    if (stop_requested())
        throw Stopped();
}

// What goes to an archive counts for that one only: in the transaction that notes it, it is still the one that is set.
void require_still(const Archive &archive)
{
    if (load_archive() != archive)
        throw Stopped();
}

// False: somebody writes to the slice still.
bool seal(int slice)
{
    try {
        in_transaction("waiting for the last writers of a slice", [&] {
            pg::query("SELECT set_config('lock_timeout', '20ms', true)");
            // Who turns the ring tells the writers before he lets go of this.
            pg::query("LOCK TABLE outbox.slice IN SHARE MODE");
            pg::query("LOCK TABLE outbox.event_" + std::to_string(slice) + " IN SHARE MODE");
        });
        return true;
    } catch (const pg::Error &error) {
        if (error.sqlstate() != ERRCODE_LOCK_NOT_AVAILABLE)
            throw;
    }
    return false;
}

#define PAGE " FROM outbox.event WHERE slice = $1::smallint AND id > $2::bigint AND id <= $3::bigint"

// A unique index on event_id lets repeats go by. Whatever else keeps an event out of the archive is a failure.
void require_all(const Archive &archive, const std::vector<pg::Value> &page_of)
{
    // As a literal, the ids take the type of the archive's column, and its index can be used.
    const std::string ids = pg::query("SELECT array_agg(event_id)" PAGE, page_of).front()[0].value();
    const std::int64_t events = std::stoll(*pg::query("SELECT count(DISTINCT event_id)" PAGE, page_of).at(0).at(0));
    const auto there =
        pg::query("SELECT count(DISTINCT event_id) FROM " + archive.table + " WHERE event_id = ANY ('" + ids + "')");
    if (const std::int64_t missing = events - std::stoll(there.front()[0].value()); missing > 0)
        throw OptionError("the table has left " + std::to_string(missing) + " events out",
                          "Only event_id may be unique in an archive, and no trigger may drop its rows.");
}

// The next page, of so many events and bytes that it takes no time to speak of; false: there was none. Inside a
// transaction.
bool archive_page(const Archive &archive, ArchiveTask *task)
{
    std::vector<pg::Value> page_of{std::to_string(task->slice), std::to_string(task->last.value)};
    const auto rows = pg::query(
        "SELECT count(*), max(id)"
        "  FROM (SELECT id, sum(pg_column_size(payload)) OVER (ORDER BY id) - pg_column_size(payload) AS before"
        "          FROM outbox.event WHERE slice = $1::smallint AND id > $2::bigint ORDER BY id LIMIT " +
            std::to_string(page) + ") AS page WHERE before < " + std::to_string(page_bytes),
        page_of);
    const std::int64_t events = std::stoll(rows.front()[0].value());
    if (events > 0) {
        page_of.push_back(rows.front()[1]);
        const std::int64_t taken = pg::change("INSERT INTO " + archive.table + " (" + archive.columns + ") SELECT " +
                                                  archive.columns + PAGE " ORDER BY id ON CONFLICT DO NOTHING",
                                              pg::Arguments(page_of.begin(), page_of.end()));
        if (taken < events)
            require_all(archive, page_of);
        task->last = {std::stoll(rows.front()[1].value())};
        task->events += events;
    }
    require_still(archive); // behind what may take time: nobody can set another one until the transaction ends
    record_archived(*task, true);
    return events > 0;
}

void archive_in_table(const Archive &archive, ArchiveTask task)
{
    for (bool more = true; more;) {
        attend();
        const Patience patience;
        try {
            const StatementLimit limit(Patience::limit()); // a foreign table commits with the transaction
            in_transaction("archiving events", [&] { more = archive_page(archive, &task); });
        } catch (const pg::Error &) {
            patience.check();
            throw;
        }
    }
}

// An event as a line: the envelope that is published, with what only headers have there.
void append_line(std::string &lines, const log::EventView &event)
{
    const std::size_t begin = lines.size();
    append_envelope_with_headers(lines, event);
    lines.pop_back();
    append_json_member(lines, "ordering_key", event.ordering_key);
    // A line break in JSON is nothing but space between its parts.
    for (std::size_t i = begin; i < lines.size(); ++i)
        if (lines[i] == '\n' || lines[i] == '\r')
            lines[i] = ' ';
    lines += "}\n";
}

// It mostly ends with an exit code that says more than the broken pipe.
[[noreturn]] void throw_early_end(ChildProcess &child)
{
    constexpr int looks = 20;
    for (int look = 0; look < looks && !child.succeeded(); ++look)
        wait_for_latch(exit_poll, Wait::archive);
    throw std::runtime_error("the command does not read on");
}

void write_all(ChildProcess &child, WaitSet &waiting, std::string_view text)
{
    for (Patience patience; !text.empty(); patience.check()) {
        attend();
        const ssize_t written = ::write(child.pipe(), text.data(), text.size());
        if (written >= 0) {
            text.remove_prefix(static_cast<std::size_t>(written));
            patience.renew();
        } else if (errno == EAGAIN) {
            waiting.wait(true, 1'000, Wait::archive);
            if (child.succeeded()) // a child of its own may hold the pipe open
                throw_early_end(child);
        } else if (errno != EINTR) {
            throw_early_end(child);
        }
    }
}

std::vector<std::string> environment_of(const ArchiveTask &task)
{
    std::vector<std::string> environment;
    in_transaction("reading a slice", [&] {
        const std::string database = pg::call([] { return get_database_name(MyDatabaseId); });
        const auto rows =
            pg::query("SELECT coalesce(min(id), 0), coalesce(max(id), 0) FROM outbox.event WHERE slice = $1::smallint",
                      {std::to_string(task.slice)});
        environment = {"OUTBOX_DATABASE=" + database, "OUTBOX_FIRST_ID=" + rows.front()[0].value(),
                       "OUTBOX_LAST_ID=" + rows.front()[1].value()};
    });
    return environment;
}

void archive_by_command(const Archive &archive, ArchiveTask task)
{
    set_resting_activity("waiting for the archive's command");
    task.last = {};
    task.events = 0;
    ChildProcess child(archive.command, ChildProcess::Pipe::to_it, environment_of(task));
    ::fcntl(child.pipe(), F_SETFL, O_NONBLOCK);
    {
        WaitSet waiting(child.pipe());
        for (bool more = true; more;) {
            std::string lines;
            log::SlicePage read{};
            in_transaction("reading a slice", [&] {
                read = log::read_slice(task.slice, task.last, page, page_bytes,
                                       [&](const log::EventView &event) { append_line(lines, event); });
            });
            write_all(child, waiting, lines);
            more = read.more;
            if (read.events > 0)
                task.last = read.last;
            task.events += read.events;
            in_transaction("archiving events", [&] {
                require_still(archive);
                record_archived(task, false);
            });
        }
    }
    child.close_pipe();
    for (const Patience patience; !child.succeeded(); patience.check()) {
        attend();
        wait_for_latch(exit_poll, Wait::archive);
    }
}

void report(const ArchiveTask &task, const std::string &problem, const std::string &hint)
{
    in_transaction("noting a failure", [&] { record_archive_failure(task.slice, problem); });
    pg::call([&] {
        ereport(WARNING, errmsg("outbox_relay: could not archive slice %d: %s", task.slice, problem.c_str()),
                errdetail("The events are kept, and archiving will be retried."),
                hint.empty() ? 0 : errhint("%s", hint.c_str()));
    });
}

// The first slice that is to be archived and takes no more events; nullopt: none.
std::optional<ArchiveTask> next_sealed(std::vector<int> &busy)
{
    for (;;) {
        std::optional<ArchiveTask> task;
        in_transaction("looking for slices to archive", [&] { task = next_archive_task(busy); });
        if (!task || seal(task->slice))
            return task;
        busy.push_back(task->slice);
    }
}

// Returns false if there is nothing to do, or it failed. busy: slices that cannot be sealed yet.
bool archive_next(std::vector<int> &busy)
{
    std::optional<ArchiveTask> task;
    std::string problem;
    std::string hint;
    try {
        std::optional<Archive> archive;
        task = next_sealed(busy);
        if (!task)
            return false;
        const int sealed = task->slice;
        in_transaction("looking for the archive", [&] {
            archive = load_archive();
            task = next_archive_task(busy); // how far it has come in this one
            if (task && task->slice == sealed)
                record_archive_start(sealed);
        });
        if (!archive || !task || task->slice != sealed)
            return false;
        archive->table.empty() ? archive_by_command(*archive, *task) : archive_in_table(*archive, *task);
        in_transaction("noting an archived slice", [&] {
            require_still(*archive);
            record_archive_end(task->slice);
        });
        return true;
    } catch (const Stopped &) {
        return false;
    } catch (const OptionError &error) {
        problem = error.what();
        hint = error.hint();
    } catch (const pg::Error &error) {
        if (stop_requested())
            return false;
        if (!task)
            throw;
        problem = error.what();
        hint = error.hint();
    } catch (const std::exception &error) {
        problem = error.what();
    }
    report(*task, problem, hint);
    return false;
}

// An archive's triggers, and its user at another server, are those of whom the log belongs to.
void act_as_log_owner()
{
    in_transaction("looking for the log's owner", [] {
        pg::query("SELECT set_config('role', pg_get_userbyid(relowner), false)"
                  "  FROM pg_class WHERE oid = 'outbox.event'::regclass");
    });
}

void detach(int, Datum slot)
{
    detach_worker(WorkerKind::archiver, DatumGetInt32(slot), End::obsolete); // its retries are scheduled per slice
}

// Under the registry's lock. Null: it is not running.
const WorkerSlot *running_archiver()
{
    const int slot = find_slot({WorkerKind::archiver, MyDatabaseId});
    return slot < 0 || worker_slot(WorkerKind::archiver, slot).pid == 0 ? nullptr
                                                                        : &worker_slot(WorkerKind::archiver, slot);
}

} // namespace

void start_archiver(const std::string &setting)
{
    const RegistryLock lock;
    if (WorkerSlot *entry = ensure_worker(WorkerKind::archiver))
        entry->target = std::hash<std::string>()(setting);
}

bool archiver_runs()
{
    const RegistryLock lock;
    return running_archiver() != nullptr;
}

void end_archiver_unless(const std::string &setting)
{
    const RegistryLock lock;
    if (const WorkerSlot *entry = running_archiver();
        entry != nullptr && entry->target != std::hash<std::string>()(setting))
        kill(entry->pid, SIGTERM);
}

} // namespace outbox::relay

void outbox_archiver_main(Datum argument)
{
    using namespace outbox;
    pg::entry([&] {
        relay::begin_worker();
        const auto key = relay::attach_worker(relay::WorkerKind::archiver, DatumGetInt32(argument));
        if (!key)
            return;
        const Oid database = key->database;
        before_shmem_exit(relay::detach, argument);
        relay::connect_to_database(database);
        relay::end_statements_on_stop();
        relay::act_as_log_owner();
        std::vector<int> busy;
        worker::report_next_work(relay::Clock::now());
        while (!relay::stop_requested() && !worker::yield_requested() && relay::archive_next(busy)) {
            // The keeper truncates what is archived while the next slice is on its way.
            relay::wake_keeper(database);
        }
    });
    proc_exit(0);
}

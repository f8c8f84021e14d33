#include "supervisor/giving_way.hpp"

#include "pg/array.hpp"
#include "pg/attempt.hpp"
#include "pg/nested_settings.hpp"

extern "C" {
#include "miscadmin.h"
#include "storage/lock.h"
#include "storage/proc.h"
#include "utils/timeout.h"
#include "utils/timestamp.h"
}

namespace outbox::supervisor {

namespace {

// The server looks for a deadlock only once per wait, and fails the session that finds it. A new wait is checked within
// a tick, because the other party's check may be almost due. If the other party closes the cycle later, its check is a
// whole deadlock_timeout away. A check blocks all locking for a moment, so those are rarer.
constexpr int tick_milliseconds = 1;
constexpr unsigned ticks_between_checks = 20;

// Giving way cannot resolve a deadlock on a lock that the transaction took before the statement. The other party then
// has this long to give up, which a worker does after a second.
constexpr int max_futile_attempts = 100;
constexpr int pause_milliseconds = 50;

struct TableLock {
    LOCKTAG tag;
    LOCKMODE mode; // NoLock: none

    bool operator==(const TableLock &other) const
    {
        return mode == other.mode && memcmp(&tag, &other.tag, sizeof(tag)) == 0;
    }
};

// The timer's signal handler writes these. They are read only while the timer is off.
TableLock last_awaited;
unsigned ticks_waited;

bool is_running = false;

void on_tick()
{
    const LOCK *lock = MyProc->waitLock;
    if (lock == nullptr) {
        ticks_waited = 0;
        return;
    }
    const TableLock awaited{lock->tag, MyProc->waitLockMode};
    if (std::exchange(last_awaited, awaited) != awaited)
        ticks_waited = 0;
    if (ticks_waited++ % ticks_between_checks == 0)
        CheckDeadLockAlert();
}

// Returns false if the next attempt has no lock to take that the last one did not have.
bool put_first(const TableLock &lock, pg::Vector<TableLock> &contested)
{
    if (lock.mode == NoLock || lock.tag.locktag_type != LOCKTAG_RELATION)
        return false;
    TableLock *place = std::ranges::find(contested, lock);
    const bool is_new = place == contested.end();
    if (is_new)
        place = contested.push_back(lock);
    std::rotate(contested.begin(), place, place + 1);
    return is_new;
}

template <typename F>
void with_deadlock_checks(F &&body)
{
    static const TimeoutId timer = RegisterTimeout(USER_TIMEOUT, on_tick);
    const int nest_level = NewGUCNestLevel();
    pg::set_nested({{"log_lock_waits", "off"}}); // it would log a line at every tick
    last_awaited = {};
    is_running = true;
    enable_timeout_every(timer, GetCurrentTimestamp(), tick_milliseconds);
    PG_TRY();
    {
        body();
    }
    PG_FINALLY();
    {
        disable_timeout(timer, false);
        is_running = false;
    }
    PG_END_TRY();
    AtEOXact_GUC(true, nest_level);
}

// Runs the body in a subtransaction. Returns false if that was rolled back because of a deadlock.
template <typename F>
bool completes(F &&body, bool may_give_way)
{
    MemoryContext caller = CurrentMemoryContext;
    volatile bool completed = true;
    PG_TRY();
    {
        if (ErrorData *error = pg::attempt(body))
            ReThrowError(error);
    }
    PG_CATCH();
    {
        if (geterrcode() != ERRCODE_T_R_DEADLOCK_DETECTED || !may_give_way)
            PG_RE_THROW();
        MemoryContextSwitchTo(caller);
        FlushErrorState();
        completed = false;
    }
    PG_END_TRY();
    return completed;
}

// Any signal ends a sleep early, and the timer's last one may still be due.
void pause_between_attempts()
{
    const TimestampTz until = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), pause_milliseconds);
    while (const long left = TimestampDifferenceMilliseconds(GetCurrentTimestamp(), until))
        pg_usleep(std::min<long>(left, pause_milliseconds) * 1000);
}

} // namespace

void detail::run_giving_way(void (*statement)(void *), void *context)
{
    if (is_running) // an event trigger of the statement has started another
        return statement(context);
    pg::Vector<TableLock> contested; // the locks on which earlier attempts gave way, the latest first
    auto attempt = [&] {
        with_deadlock_checks([&] {
            for (const TableLock &lock : contested)
                (void)LockAcquire(&lock.tag, lock.mode, false, false);
            statement(context);
        });
    };
    for (int futile = 0; !completes(attempt, futile < max_futile_attempts);) {
        if (!put_first(last_awaited, contested)) {
            futile++;
            pause_between_attempts();
        }
        CHECK_FOR_INTERRUPTS();
    }
}

} // namespace outbox::supervisor

#include "pg/before_commit.hpp"

extern "C" {
#include "access/xact.h"
#include "storage/proc.h"
#include "tcop/pquery.h"
#include "utils/portal.h"
#include "utils/snapmgr.h"
#include "utils/timeout.h"
}

namespace outbox::pg {

namespace {

using Task = void (*)();

struct Tasks {
    std::array<Task, 8> waiting; // in the order in which they were added; the rest is null
    Portal portal;
    bool is_held;
};

Tasks tasks;

// The server stops the statement's timer before it commits. After an error, the backend's main loop stops it again.
bool resume_statement_timeout()
{
    if (StatementTimeout == 0 || MyBackendType != B_BACKEND || ActivePortal != nullptr ||
        get_timeout_active(STATEMENT_TIMEOUT))
        return false;
    enable_timeout_after(STATEMENT_TIMEOUT, StatementTimeout);
    return true;
}

void suspend_statement_timeout()
{
    disable_timeout(STATEMENT_TIMEOUT, true);
    CHECK_FOR_INTERRUPTS(); // or a late cancellation would hit the next statement
}

// A task may add tasks. They get a new portal, which the commit closes next.
void run_tasks()
{
    const bool resumed = resume_statement_timeout();
    for (const Task task : std::exchange(tasks.waiting, {})) {
        if (task == nullptr)
            break;
        CommandCounterIncrement();
        PushActiveSnapshot(GetTransactionSnapshot());
        task();
        PopActiveSnapshot();
    }
    if (resumed)
        suspend_statement_timeout();
}

void open_portal();

// Also called when the transaction aborts, or when the session closes the portal by its name. Inside a savepoint, the
// work of the tasks could then still be rolled back, so they keep waiting.
void on_portal_cleanup(Portal portal)
{
    portal->cleanup = nullptr;
    tasks.portal = nullptr;
    if (!IsTransactionState() || tasks.is_held)
        return;
    if (IsSubTransaction())
        open_portal();
    else
        run_tasks();
}

// The portal belongs to the top transaction, as if its subtransactions had committed, so that it outlasts a rollback to
// a savepoint.
void open_portal()
{
    if (tasks.portal != nullptr)
        return;
    Portal portal = CreateNewPortal();
    PortalDefineQuery(portal, nullptr, "", CMDTAG_UNKNOWN, NIL, nullptr);
    portal->status = PORTAL_DONE; // it can only be closed
    portal->visible = false;
    portal->cleanup = on_portal_cleanup;
    portal->createSubid = portal->activeSubid = TopSubTransactionId;
    portal->createLevel = 1;
    ResourceOwnerNewParent(portal->resowner, TopTransactionResourceOwner);
    tasks.portal = portal;
}

void on_transaction(XactEvent, void *)
{
    tasks = {};
}

} // namespace

void before_commit(Task task)
{
    static bool registered = false;
    if (!std::exchange(registered, true))
        RegisterXactCallback(on_transaction, nullptr);
    auto *const place =
        std::ranges::find_if(tasks.waiting, [&](Task other) { return other == task || other == nullptr; });
    if (place == tasks.waiting.end())
        elog(ERROR, "too many tasks wait for the commit");
    *place = task;
    open_portal();
}

void hold_commit_tasks(bool held)
{
    tasks.is_held = held;
    if (!held && tasks.waiting.front() != nullptr)
        open_portal();
}

} // namespace outbox::pg

#include "capture/guard/object_hook.hpp"

#include "capture/guard/citus_guard.hpp"
#include "capture/guard/hypertable_guard.hpp"

extern "C" {
#include "catalog/objectaccess.h"
#include "catalog/pg_class.h"
#include "catalog/pg_trigger.h"
}

namespace outbox::capture {

namespace {

object_access_hook_type previous_object_hook;

void on_object_access(ObjectAccessType access, Oid catalog, Oid object, int part, void *argument)
{
    if (previous_object_hook != nullptr)
        previous_object_hook(access, catalog, object, part, argument);
    if (access == OAT_POST_CREATE && catalog == TriggerRelationId) {
        if (static_cast<const ObjectAccessPostCreate *>(argument)->is_internal)
            guard_citus_distribution(object);
        else
            guard_timescale_trigger(object);
    } else if (access == OAT_DROP && catalog == RelationRelationId && part == 0) {
        guard_dropped_chunk(object);
    }
}

} // namespace

void install_object_hook()
{
    previous_object_hook = std::exchange(object_access_hook, on_object_access);
}

} // namespace outbox::capture

#include "log/truncate_guard.hpp"

#include "pg/extension.hpp"

extern "C" {
#include "catalog/objectaccess.h"
#include "utils/lsyscache.h"
}

namespace outbox::log {

namespace {

object_access_hook_type previous_hook;

void on_object_access(ObjectAccessType access, Oid catalog, Oid object, int part, void *argument)
{
    if (previous_hook != nullptr)
        previous_hook(access, catalog, object, part, argument);
    if (access == OAT_TRUNCATE && (object == pg::table_oid("slice") || object == pg::table_oid("installation")) &&
        OidIsValid(pg::extension_oid()))
        ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
                errmsg("cannot truncate table outbox.%s", get_rel_name(object)),
                errdetail("It holds internal state of extension outbox_relay."),
                errhint("Exclude schema outbox from tools that empty every table."));
}

} // namespace

void install_truncate_guard()
{
    previous_hook = object_access_hook;
    object_access_hook = on_object_access;
}

} // namespace outbox::log

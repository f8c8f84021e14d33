// The error for a destination that is created twice. A migration gets it after a tool has emptied the application's
// schemas, because destinations outlive those.
#pragma once

#include "pg/catalog_version.hpp"
#include "pg/guard.hpp"

#include <string>

namespace outbox::relay {

// `kind` is relay, webhook or inbox.
[[noreturn]] inline void refuse_duplicate(const std::string &kind, const std::string &name)
{
    std::string hint = "Use outbox.alter_" + kind + "() to change its options.";
    if (pg::has_catalog(pg::Catalog::v1_2))
        hint += " In a script that may run again, use outbox.apply_config(), which creates or changes it.";
    throw pg::Error(kind + " \"" + name + "\" already exists", ERRCODE_DUPLICATE_OBJECT, hint);
}

} // namespace outbox::relay

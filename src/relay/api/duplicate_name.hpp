// The error for a destination that is created twice. A migration gets it after a tool has emptied the application's
// schemas, because destinations outlive those.
#pragma once

#include "pg/guard.hpp"

#include <string>

namespace outbox::relay {

// `kind` is relay, webhook or inbox.
[[noreturn]] inline void refuse_duplicate(const std::string &kind, const std::string &name)
{
    throw pg::Error(kind + " \"" + name + "\" already exists", ERRCODE_DUPLICATE_OBJECT,
                    "Use outbox.alter_" + kind +
                        "() to change its options. In a script that may run again, use outbox.apply_config(), which "
                        "creates or changes it.");
}

} // namespace outbox::relay

// The rows that a row trigger fired for. Server regime.
#pragma once

#include "capture/plan/change.hpp"

extern "C" {
#include "commands/trigger.h"
}

namespace outbox::capture {

inline RowVersions rows_of(const TriggerData *call)
{
    if (TRIGGER_FIRED_BY_UPDATE(call->tg_event))
        return {.before = call->tg_trigslot, .after = call->tg_newslot};
    if (TRIGGER_FIRED_BY_INSERT(call->tg_event))
        return {.before = nullptr, .after = call->tg_trigslot};
    return {.before = call->tg_trigslot, .after = nullptr};
}

} // namespace outbox::capture

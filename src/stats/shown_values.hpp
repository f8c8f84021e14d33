// The fields of a lane's entry as the values of a SQL row. Inboxes and pulls count in such entries too.
#pragma once

#include "pg/query.hpp"

extern "C" {
#include "utils/timestamp.h"
}

namespace outbox::stats {

inline pg::Value text_or_null(const std::string &text)
{
    return text.empty() ? pg::Value{} : text;
}

inline pg::Value time_or_null(TimestampTz time)
{
    return time == 0 ? pg::Value{} : timestamptz_to_str(time);
}

inline pg::Value pid_or_null(std::int32_t pid)
{
    return pid == 0 ? pg::Value{} : std::to_string(pid);
}

} // namespace outbox::stats

// Server regime.
#pragma once

#include "capture/rule/rule.hpp"

namespace outbox::capture {

// Calls visit(number, sql) for each expression and query of the rule. It may replace the string.
template <typename F>
void for_each_sql(const Rule &rule, F &&visit)
{
    int number = 0;
    for (const Value &value : rule.sql())
        for (const char *&sql : std::span(value.items, value.count))
            visit(number++, sql);
}

} // namespace outbox::capture

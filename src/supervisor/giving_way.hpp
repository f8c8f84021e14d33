// Runs DDL that locks many tables so that a deadlock fails neither the DDL nor the other party. Server regime.
//
// An update or a drop of the extension cannot lock its tables in the same order as all other sessions, because workers,
// views, monitoring functions and tracked writes each have their own. A lock that all of them share would not help: a
// query on a view cannot take it, and a transaction that takes it after a tracked write would deadlock on that lock
// instead.
//
// So the DDL runs in a subtransaction, and looks for a deadlock long before the other party's deadlock_timeout. If it
// finds one, it rolls back, which lets the other party go on. It then starts again, and first locks the table that it
// was waiting for. Without that, a query that is repeated without a pause would win every time.
#pragma once

#include <type_traits>

namespace outbox::supervisor {

namespace detail {
void run_giving_way(void (*statement)(void *), void *context);
}

// The statement may be called several times.
template <typename F>
void run_giving_way(F &&statement)
{
    detail::run_giving_way([](void *context) { (*static_cast<std::remove_reference_t<F> *>(context))(); }, &statement);
}

} // namespace outbox::supervisor

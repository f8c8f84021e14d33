// Sets a global variable for the duration of a call. The longjmp of an error skips destructors, so a scope guard cannot
// restore it. Server regime.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::pg {

// Gives the variable a value while the body runs, and restores the previous one also after an error.
template <typename T, typename F>
void with_value(T *variable, T value, F &&body)
{
    const T previous = std::exchange(*variable, value);
    PG_TRY();
    {
        body();
    }
    PG_CATCH(); // with PG_FINALLY, GCC warns that longjmp may clobber the macro's own variable
    {
        *variable = previous;
        PG_RE_THROW();
    }
    PG_END_TRY();
    *variable = previous;
}

} // namespace outbox::pg

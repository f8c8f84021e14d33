// A part of the library's shared memory. module.cpp lists the parts, reserves them, and attaches to them.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "storage/shmem.h" // add_size() and mul_size(), which only recent minor releases declare in postgres.h
}

union LWLockPadded;

namespace outbox::pg {

struct SharedArea {
    const char *name;
    Size size;
    // Keeps the pointers. New memory is zeroed, and `attach` constructs its objects.
    void (*attach)(void *memory, bool is_new, LWLockPadded *locks);
    int locks = 0;
};

} // namespace outbox::pg

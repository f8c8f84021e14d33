// What an optional module (NAME_module.cpp) exports. It includes no server header, and never calls PostgreSQL.
#pragma once

// Change the number with any type that crosses the boundary, so that a running server refuses the files of an upgrade.
#define OUTBOX_MODULE_ENTRY outbox_module_entry_8
#define OUTBOX_MODULE_EXPORT extern "C" __attribute__((visibility("default")))

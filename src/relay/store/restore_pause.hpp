// The pause of a database whose server is a copy. sql/extension/28_restores.sql has its rules.
//
// C++ regime, inside a transaction.
#pragma once

#include <cstdint>

namespace outbox::relay {

// These two have no ID of their own, as relays, inboxes, pulls and webhooks have.
inline constexpr std::int64_t id_of_schedule = 0;
inline constexpr std::int64_t id_of_archive = -1;

bool is_paused_by_restore(std::int64_t id);
void end_restore_pause(std::int64_t id);

// For the keeper.
void store_restore_pause();

} // namespace outbox::relay

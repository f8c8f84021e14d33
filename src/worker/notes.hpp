// What a worker remembers from one turn to the next (turns.hpp): what it has told the server log, which duties are
// done, and how long it must rest. A variable of the process would start afresh with every turn. C++ regime.
//
// Notes are kept in the process, so they take no lock. They pass through shared memory only while their worker has
// yielded. Any other end of the worker loses them, so a missing note must mean that the work is still to do.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <string_view>

namespace outbox::pg {
struct SharedArea;
}

namespace outbox::relay {
struct WorkerSlot;
}

namespace outbox::worker::notes {

using Duration = std::chrono::steady_clock::duration;
constexpr Duration forever = Duration::max();

// Returns false, and changes nothing, if the topic already has a note with this value that has not expired.
bool add(std::string_view topic, Duration lifetime = forever, std::uint64_t value = 0);
std::optional<std::uint64_t> find(std::string_view topic);
// Returns false if there was no such note.
bool remove(std::string_view topic);

// A time as the value of a note.
void add_time(std::string_view topic, std::chrono::steady_clock::time_point time);
std::optional<std::chrono::steady_clock::time_point> find_time(std::string_view topic);

pg::SharedArea shared_area();
// Under the registry's lock, when a worker yields and when one starts.
void hand_over(const relay::WorkerSlot &slot);
void take_over(const relay::WorkerSlot &slot);

} // namespace outbox::worker::notes

#include "relay/lane/lane_display.hpp"

#include "base/handler_error.hpp"
#include "base/private_memory.hpp"
#include "pg/encoding.hpp"
#include "pg/guard.hpp"
#include "transport/remote/sender_process.hpp"
#include "worker/notes.hpp"
#include "worker/worker.hpp"

extern "C" {
#include "mb/pg_wchar.h"
#include "utils/timestamp.h"
}

namespace outbox::relay {

namespace {

constexpr std::chrono::minutes repeat_error_after{1};
constexpr std::chrono::seconds memory_interval{1};

// Messages and routing keys are UTF-8, though the broker may cut its words within a character. In a database of another
// encoding SQL could not show them: a character beyond ASCII becomes a question mark.
std::string for_display(std::string text)
{
    pg::make_utf8(text.data());
    if (GetDatabaseEncoding() == PG_UTF8)
        return text;
    std::erase_if(text, [](char c) { return (static_cast<unsigned char>(c) & 0xC0) == 0x80; });
    for (char &c : text)
        if (static_cast<unsigned char>(c) >= 0x80)
            c = '?';
    return text;
}

template <std::size_t N>
void copy_text(char (&field)[N], const std::string &text)
{
    // Cut between two characters, or SQL could not show it.
    const std::string suffix(text.size() < N ? "" : sqlstate_suffix(text));
    const int length =
        pg_mbcliplen(text.c_str(), static_cast<int>(text.size()), static_cast<int>(N - 1 - suffix.size()));
    strlcpy(field, text.substr(0, length).append(suffix).c_str(), N);
}

} // namespace

std::int64_t timestamp_of(std::chrono::steady_clock::time_point time)
{
    using namespace std::chrono;
    return GetCurrentTimestamp() - duration_cast<microseconds>(steady_clock::now() - time).count();
}

LaneDisplay::LaneDisplay(int slot, const LaneIdentity &identity)
    : slot_(slot), name_(identity.noun + (" " + identity.relay_name) + "/" + std::to_string(identity.lane))
{
    stats::read_entry(slot, &stats_);
    stats_.pid = MyProcPid;
    stats_.in_flight = stats_.claimed = stats_.oldest_claim = 0;
    moved();
    enter(stats::LaneState::starting);
}

void LaneDisplay::enter(stats::LaneState state, const std::string &utf8_detail)
{
    const std::string detail = for_display(without_handler_message(utf8_detail)); // pg_stat_activity shows it too
    const bool same_state = stats_.state == state && stats_.since != 0;
    if (same_state && detail == stats_.detail)
        return show();
    if (!same_state)
        stats_.since = GetCurrentTimestamp();
    stats_.state = state;
    copy_text(stats_.detail, detail);
    show();

    set_resting_activity(std::string(stats::name_of(state)) + (detail.empty() ? "" : ": ") + detail);
}

void LaneDisplay::error(const std::string &utf8_message, const std::string &hint, const std::string &topic)
{
    const std::string message = for_display(utf8_message);
    copy_text(stats_.last_error, message);
    stats_.last_error_at = GetCurrentTimestamp();
    if (topic.empty() ? !worker::notes::add("logged error: " + message, repeat_error_after)
                      : !stats::admits_event_warning(stats_.relay_id, stats_.lane, topic))
        return;
    pg::call([&] {
        ereport(WARNING, errmsg("outbox_relay: %s: %s", name_.c_str(), message.c_str()),
                hint.empty() ? 0 : errhint("%s", hint.c_str()));
    });
}

void LaneDisplay::count_sender_failure(const std::string &cause)
{
    ++stats_.sender_failures.count;
    stats_.sender_failures.last_at = GetCurrentTimestamp();
    copy_text(stats_.sender_failures.last_cause, for_display(cause));
}

void LaneDisplay::broker(const std::string &redacted_url)
{
    copy_text(stats_.broker, for_display(redacted_url));
}

Wait LaneDisplay::awaits() const
{
    switch (stats_.state) {
    case stats::LaneState::blocked:
    case stats::LaneState::waiting_for_queue:
    case stats::LaneState::holding:
    case stats::LaneState::throttled:
        return Wait::room;
    default:
        return stats_.in_flight > 0 ? Wait::confirms : Wait::events;
    }
}

std::optional<std::chrono::nanoseconds> LaneDisplay::lease_age() const
{
    if (stats_.lease_seen_at == stats::LaneStats::Time{})
        return std::nullopt;
    return std::chrono::steady_clock::now() - stats_.lease_seen_at;
}

void LaneDisplay::publisher(const transport::Status &status)
{
    if (status.risk != stats_.broker_risk)
        copy_text(stats_.broker_risk, for_display(status.risk));
    static_assert(std::extent_v<decltype(stats::LaneStats::queues)> == max_watched_queues);
    std::size_t place = 0;
    for (const transport::QueueDepth &depth : status.depths) {
        stats::WatchedQueue &shown = stats_.queues[place++];
        copy_text(shown.name, for_display(depth.queue));
        shown.messages = depth.messages.value_or(0);
        shown.seen_at = depth.messages ? timestamp_of(depth.seen_at) : 0;
    }
    for (; place < max_watched_queues; ++place)
        stats_.queues[place] = {};
}

void LaneDisplay::moved(std::chrono::milliseconds grace)
{
    stats_.moved_at = std::chrono::steady_clock::now() + grace;
}

void LaneDisplay::show()
{
    const auto now = std::chrono::steady_clock::now();
    stats_.delivered.advance(now);
    if (holds_lease_)
        stats_.lease_seen_at = now;
    if (now - memory_read_at_ >= memory_interval) {
        memory_read_at_ = now;
        stats_.memory = private_memory("self") + transport::remote::memory_of_senders();
    }
    stats::write_entry(slot_, &stats_);
}

} // namespace outbox::relay

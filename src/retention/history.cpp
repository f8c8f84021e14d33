#include "retention/history.hpp"

#include "pg/typed_query.hpp"
#include "worker/notes.hpp"
#include "worker/worker.hpp"

namespace outbox::retention {

namespace {

constexpr const char *sampled_note = "sampled the counters";
constexpr std::chrono::minutes sample_interval{1};

} // namespace

void record_history_if_due()
{
    const auto now = std::chrono::steady_clock::now();
    const auto before = worker::notes::find_time(sampled_note);
    if (before && now - *before < sample_interval)
        return;
    worker::notes::add_time(sampled_note, now);
    if (!before)
        return;
    const auto seconds = std::chrono::ceil<std::chrono::seconds>(now - *before).count();
    std::string failure;
    try {
        relay::in_transaction("recording the history", [&] {
            pg::query("SELECT outbox.record_history($1::interval)", {std::to_string(seconds) + " seconds"});
        });
    } catch (const pg::Error &error) {
        if (!relay::passes_by_itself(error) && !relay::stop_requested())
            failure = error.what(); // the server must not be called inside a catch block
    }
    if (!failure.empty() && worker::notes::add("warned of the history", std::chrono::hours(1)))
        pg::warn("outbox_relay: could not record the history: " + failure,
                 "Delivery is not affected. The charts of the console are less exact until this ends.");
}

} // namespace outbox::retention

// What an event means to a webhook with the option "mirror", which keeps a copy of a table. The rules that follow from
// it are in webhook_store/mirror_table.hpp. Plain C++.
#pragma once

#include "log/event.hpp"

#include <array>
#include <string>

namespace outbox::webhook {

enum class Effect : std::uint8_t {
    none,             // no rule has made it
    row,              // it has the newest state of its row
    truncate,         // all earlier rows of its entity type are gone
    partial_truncate, // some rows of its type remain, or have been sent since; no request can say which
    replayed_row,     // it is newer only than the earlier events of its replay
};
// As they are stored.
inline constexpr std::array<std::string_view, 5> effect_names{"none", "row", "truncate", "partial truncate",
                                                              "replayed row"};

struct MirrorChange {
    Effect effect = Effect::none;
    std::string entity_type;
    std::optional<std::string> entity_id{};
};

MirrorChange mirror_change_of(const log::EventView &event);

} // namespace outbox::webhook

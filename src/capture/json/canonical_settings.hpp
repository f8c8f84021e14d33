// The settings under which values are written, so that an event does not depend on the session that made the
// change. Most types never look at a setting; the others are written inside a nest level of settings, and only
// if the session's values differ.
//
// Server regime. If an error is raised in between, the abort of the (sub)transaction ends the nest level.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "nodes/pg_list.h"
#include "utils/guc.h"

// The header that declares these needs those of ICU, which a server's package does not bring.
extern PGDLLIMPORT char *locale_monetary;
extern PGDLLIMPORT char *locale_numeric;
extern PGDLLIMPORT char *locale_time;
}

namespace outbox::capture {

// A set of settings.
using SettingsMask = std::uint32_t;

extern const SettingsMask all_settings_but_search_path;

// Not a setting: a cast to json runs a function that is not written in C. See plan/value_context.hpp.
inline constexpr SettingsMask has_user_cast = 1U << 31;

// The settings that the text of a type's values depends on, but for those of the composite types whose relations are in
// *row_types. Appends the relations of the others: a change of one of them may change the answer.
SettingsMask settings_of_type(Oid type, List **row_types);

// to_json() writes types that are not the server's own by their cast to json. InvalidOid: there is none.
Oid find_cast_to_json(Oid type);

// A setting, the value that it is to have, and whether the session's own value is as good.
struct FixedSetting {
    const char *name;
    const char *value;
    bool (*holds)();
};

inline bool is_c_locale(std::string_view locale)
{
    // C.UTF-8 writes numbers, money and times as C does, and changing a locale is slow.
    return locale == "C" || locale.starts_with("C.");
}

// Until the current nest level of settings ends.
void fix_setting(const FixedSetting &setting);

// Makes the settings canonical; returns what leave_canonical_settings takes: 0 if nothing had to change.
int enter_canonical_settings(SettingsMask needed);
void leave_canonical_settings(int nest_level);

} // namespace outbox::capture

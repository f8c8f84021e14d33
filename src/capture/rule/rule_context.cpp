#include "capture/rule/rule_context.hpp"

#include "capture/json/canonical_settings.hpp"
#include "pg/compat.hpp"

extern "C" {
#include "parser/parse_expr.h"
#include "parser/parser.h"
#include "utils/array.h"
#include "utils/guc.h"
#include "utils/xml.h"
}

namespace outbox::capture {

namespace {

// What else SQL may go by: to read its text and constants, to see rows, and in functions such as to_char(). How values
// are written, the canonical settings say.
constexpr FixedSetting sql_settings[] = {
    {"DateStyle", "ISO, MDY", [] { return DateOrder == DATEORDER_MDY; }},
    {"standard_conforming_strings", "on", pg::compat::has_standard_strings},
    {"transform_null_equals", "off", [] { return !Transform_null_equals; }},
    {"array_nulls", "on", [] { return Array_nulls; }},
    {"backslash_quote", "safe_encoding", [] { return backslash_quote == BACKSLASH_QUOTE_SAFE_ENCODING; }},
    {"xmloption", "content", [] { return xmloption == XMLOPTION_CONTENT; }},
    {"xmlbinary", "base64", [] { return xmlbinary == XMLBINARY_BASE64; }},
    {"lc_numeric", "C", [] { return is_c_locale(locale_numeric); }},
    {"lc_time", "C", [] { return is_c_locale(locale_time); }},
};

void fix_settings(Oid)
{
    (void)enter_canonical_settings(all_settings_but_search_path);
    for (const FixedSetting &setting : sql_settings)
        if (!setting.holds())
            fix_setting(setting);
}

} // namespace

int enter_rule_settings(const char *search_path)
{
    const int nest_level = NewGUCNestLevel();
    fix_settings(InvalidOid);
    // Temporary objects come last: nobody can put one in the way of what the rule means.
    fix_setting({.name = "search_path", .value = psprintf("%s, pg_temp", search_path), .holds = nullptr});
    return nest_level;
}

// Also takes back what functions of the rule have set.
void leave_rule_settings(int nest_level)
{
    AtEOXact_GUC(false, nest_level);
}

pg::Caller enter_rule_context(Oid owner, const char *search_path)
{
    return pg::enter_user_code(
        {.role = owner, .apply_settings = fix_settings, .search_path = search_path, .sees_own_rows = true});
}

} // namespace outbox::capture

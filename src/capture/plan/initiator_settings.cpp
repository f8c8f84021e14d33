#include "capture/plan/initiator_settings.hpp"

#include "base/values.hpp"
#include "pg/attempt.hpp"

extern "C" {
#include "catalog/pg_collation.h"
#include "regex/regex.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/memutils.h"
}

namespace outbox::capture {

namespace {

struct InitiatorSetting {
    const char *name;
    text *member; // null: the whole value
    // A transaction's rows share one value, which is parsed once. These are in the plan's memory.
    char *last_value;
    char *last_result;
};

InitiatorSetting parse_entry(std::string_view entry)
{
    constexpr std::string_view arrow = "->>";
    const std::size_t at = entry.find(arrow);
    if (at == std::string_view::npos)
        return {.name = pnstrdup(entry.data(), entry.size())};
    const std::string_view name = trimmed(entry.substr(0, at));
    std::string_view member = trimmed(entry.substr(at + arrow.size()));
    if (member.size() > 1 && member.front() == '\'' && member.back() == '\'')
        member = member.substr(1, member.size() - 2);
    return {.name = pnstrdup(name.data(), name.size()),
            .member = cstring_to_text_with_len(member.data(), static_cast<int>(member.size()))};
}

bool is_custom_name(const char *name)
{
    constexpr const char *pattern = R"(^((^|\.)[^\x01-@[-^`{-\x7f][^\x01-#%-/:-@[-^`{-\x7f]*){2,}$)";
    return *name != '.' &&
           RE_compile_and_execute(cstring_to_text(pattern), const_cast<char *>(name), static_cast<int>(strlen(name)),
                                  REG_ADVANCED, C_COLLATION_OID, 0, nullptr);
}

// A UUID may stand in braces too.
bool is_json_object(std::string_view value)
{
    if (likely(value.front() > ' ' && value.front() != '{'))
        return false;
    value = trimmed(value);
    const std::string_view inside = value.starts_with('{') ? trimmed(value.substr(1)) : "";
    return inside.starts_with('"') || inside.starts_with('}');
}

// Null if the value is no JSON, or lacks the member. A write must not fail for that.
const char *extract_member(const char *value, text *member)
{
    const char *result = nullptr;
    (void)pg::attempt([&] {
        LOCAL_FCINFO(call, 2);
        InitFunctionCallInfoData(*call, nullptr, 2, InvalidOid, nullptr, nullptr);
        call->args[0] = {.value = CStringGetTextDatum(value)};
        call->args[1] = {.value = PointerGetDatum(member)};
        if (const Datum found = json_object_field_text(call); !call->isnull)
            result = TextDatumGetCString(found);
    });
    return result;
}

const char *member_of(InitiatorSetting *setting, const char *value)
{
    if (setting->last_value != nullptr && strcmp(setting->last_value, value) == 0)
        return setting->last_result;
    const char *result = extract_member(value, setting->member);
    MemoryContext plan = GetMemoryChunkContext(setting);
    char *new_result = MemoryContextStrdup(plan, result != nullptr ? result : "");
    char *new_value = MemoryContextStrdup(plan, value);
    for (char *old : {std::exchange(setting->last_value, new_value), std::exchange(setting->last_result, new_result)})
        if (old != nullptr)
            pfree(old);
    return new_result;
}

} // namespace

List *compile_settings(const Value &entries, const char *field)
{
    List *settings = NIL;
    for (const char *entry : std::span(entries.items, entries.count)) {
        auto *setting = new (palloc(sizeof(InitiatorSetting))) InitiatorSetting(parse_entry(entry));
        // Its value must not reach an event, whoever makes the change.
        if ((GetConfigOptionFlags(setting->name, true) & GUC_SUPERUSER_ONLY) != 0)
            ereport(ERROR, errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
                    errmsg("setting \"%s\" cannot be used in a rule", setting->name),
                    errdetail("Its value may be read by superusers only; events are read by others."),
                    errhint("Name a setting of your own for \"%s_setting\", such as \"app.%s\".", field, field));
        settings = lappend(settings, setting);
    }
    return settings;
}

void check_setting_names(const Value &entries, const char *key)
{
    for (const char *entry : std::span(entries.items, entries.count)) {
        const InitiatorSetting setting = parse_entry(entry);
        const bool lacks_member = setting.member != nullptr && VARSIZE_ANY_EXHDR(setting.member) == 0;
        if (lacks_member || (!is_custom_name(setting.name) && GetConfigOption(setting.name, true, false) == nullptr))
            ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                    errmsg("\"%s\" in rule key \"%s\" is not the name of a setting", entry, key),
                    errhint("Write a name with a prefix, such as \"app.user_id\". For a member of a JSON setting, "
                            "write \"request.jwt.claims->>sub\"."));
    }
}

text *value_of_settings(const List *settings)
{
    ListCell *cell = nullptr;
    foreach (cell, settings) {
        auto *setting = static_cast<InitiatorSetting *>(lfirst(cell));
        const char *value = GetConfigOption(setting->name, true, true);
        if (value != nullptr && *value != '\0' && setting->member != nullptr)
            value = member_of(setting, value);
        if (value != nullptr && *value != '\0' && !is_json_object(value))
            return cstring_to_text(value);
    }
    return nullptr;
}

} // namespace outbox::capture

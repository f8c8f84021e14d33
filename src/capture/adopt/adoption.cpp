#include "capture/adopt/adoption.hpp"

#include "base/json_text.hpp"
#include "capture/rule/column_names.hpp"
#include "log/utf8.hpp"
#include "pg/guard.hpp"
#include "pg/json_options.hpp"

namespace outbox::capture {

namespace {

using relay::Option;

const Option *member(const std::vector<Option> &object, const std::string &key)
{
    const auto found = std::ranges::find(object, key, &Option::key);
    return found != object.end() ? &*found : nullptr;
}

char *in_server_encoding(const std::string &utf8)
{
    const std::string_view text = log::from_utf8(utf8);
    return pnstrdup(text.data(), text.size());
}

void set_columns(Adoption &adoption, const Option &option)
{
    for (int field = 0; field < ColumnMap::field_count; field++)
        adoption.is_named[field] = member(option.items, ColumnMap::name_of(field)) != nullptr;
    for (const Option &item : option.items)
        pg::call([&] {
            const char *name = in_server_encoding(item.text);
            adoption.map.set(item.key.c_str(), *name != '\0' ? resolve_column(adoption.columns, name) : nullptr);
        });
}

void set_pending(Adoption &adoption, const Option &option)
{
    for (const Option &item : option.json_type == "array" ? option.items : std::vector{option})
        pg::call(
            [&] { adoption.pending_statuses = lappend(adoption.pending_statuses, in_server_encoding(item.text)); });
    adoption.has_pending_status = true;
}

void set_order(Adoption &adoption, const Option &option)
{
    for (const std::string &name : relay::text_list(option))
        pg::call([&] {
            const char *column = resolve_column(adoption.columns, in_server_encoding(name));
            if (find_column(adoption.columns, column) < 0)
                ereport(ERROR, errcode(ERRCODE_UNDEFINED_COLUMN), errmsg("outbox table has no column \"%s\"", column),
                        errhint("The columns for \"order_by\" are: %s.", list_columns(adoption.columns)));
            adoption.order = lappend(adoption.order, pstrdup(column));
        });
}

void set_processed(Adoption &adoption, const Option &option)
{
    adoption.map.processed_status = pg::call([&] { return in_server_encoding(option.text); });
}

void set_max_poll_delay(Adoption &adoption, const Option &option)
{
    constexpr int one_day = 86'400'000;
    adoption.max_poll_delay.emplace(relay::whole_number(option, "milliseconds", 10, one_day));
}

void set_keep_for(Adoption &adoption, const Option &option)
{
    constexpr int thirty_days = 30 * 86'400;
    adoption.keep_for.emplace(relay::whole_number(option, "seconds", 0, thirty_days));
}

void set_credentials_command(Adoption &adoption, const Option &option)
{
    adoption.credentials_command = pg::call([&] { return pstrdup(option.text.c_str()); });
}

constexpr relay::KnownOption<Adoption> known_options[] = {
    {"carry_over", "boolean", [](Adoption &to, const Option &from) { to.carry_over = relay::truth(from); }},
    {"columns", "object", set_columns},
    {"credentials_command", "string", set_credentials_command},
    {"deduplicate", "boolean", [](Adoption &to, const Option &from) { to.map.deduplicate = relay::truth(from); }},
    {"keep_for", "number", set_keep_for},
    {"keep_rows", "boolean", [](Adoption &to, const Option &from) { to.map.keep_rows = relay::truth(from); }},
    {"max_poll_delay", "number", set_max_poll_delay},
    {"order_by", relay::text_or_list, set_order},
    {"pending_status", "string or number or array", set_pending},
    {"processed_status", "string or number", set_processed},
};

void warn_of_reset(const std::string &message)
{
    pg::warn(message,
             "Each call of outbox.adopt() replaces all options. To keep this one, call it again with the option.");
}

void warn_of_reset_columns(const ColumnMap &map, const Option *given, const Option &earlier)
{
    for (int field = 0; field < ColumnMap::field_count; field++) {
        const Option *old = member(earlier.items, ColumnMap::name_of(field));
        if (old == nullptr || (given != nullptr && member(given->items, old->key) != nullptr))
            continue;
        const std::string column = pg::call([&] { return in_server_encoding(old->text); });
        const std::string current = map.columns[field] != nullptr ? map.columns[field] : "";
        if (current == column)
            continue;
        if (column.empty()) // the earlier call set the field to null, or the column is new
            pg::warn("field \"" + old->key + "\" now uses column \"" + current + "\"",
                     "To ignore the column, set the field to null in the option \"columns\" of outbox.adopt().");
        else
            warn_of_reset("field \"" + old->key + "\" no longer uses column \"" + column + "\"");
    }
}

} // namespace

void configure_adoption(Adoption &adoption, const std::string &options)
{
    relay::set_options(known_options, pg::options_of_json(options), adoption);
    const ColumnMap &map = adoption.map;
    if ((adoption.has_pending_status || map.processed_status != nullptr) &&
        (!adoption.has_pending_status || map.processed_status == nullptr || map.columns[ColumnMap::status] == nullptr))
        throw relay::OptionError(
            R"(options "pending_status" and "processed_status" need each other and a status column)",
            R"(If the column has another name, add "columns": {"status": "..."}.)");
    pg::call([&] { map.check(adoption.columns); });
}

void warn_of_unmapped_schedule(const Adoption &adoption)
{
    if (!adoption.is_named[ColumnMap::deliver_at])
        pg::call([&] { adoption.map.warn_of_unmapped_schedule(adoption.columns); });
}

void warn_of_reset_options(const Adoption &adoption, const std::string &options, const std::string &earlier)
{
    const std::vector<Option> given = pg::options_of_json(options);
    for (const Option &old : pg::options_of_json(earlier))
        if (old.key == "columns")
            warn_of_reset_columns(adoption.map, member(given, old.key), old);
        else if (member(given, old.key) == nullptr)
            warn_of_reset("option \"" + old.key + "\" is reset to its default");
}

std::string describe_columns(const ColumnMap &map, Unmapped unmapped)
{
    std::string members;
    for (int field = 0; field < ColumnMap::field_count; field++)
        if (map.columns[field] != nullptr)
            relay::append_json_member(members, ColumnMap::name_of(field), map.columns[field]);
        else if (unmapped == Unmapped::null)
            relay::append_json_member(members, ColumnMap::name_of(field), std::nullopt);
    return "{" + members.substr(1) + "}";
}

} // namespace outbox::capture

#include "relay/api/pasted_values.hpp"

#include "pg/guard.hpp"
#include "pg/json_options.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/webhook_store/endpoint_table.hpp"
#include "transport/login_doubt.hpp"

namespace outbox::relay {

namespace {

// Names and templates can have quotes, JSON and spaces for good reasons.
const char *oddity_of_any_text(std::string_view text)
{
    if (has_invisible_character(text))
        return transport::invisible_oddity;
    return contains_any(text, {"${"}) ? transport::variable_oddity : nullptr;
}

// The secret may follow a scheme, such as Bearer. HTTP ignores the spaces around a value.
const char *oddity_of_login_header(std::string_view value)
{
    value = trimmed(value);
    if (is_one_of(value, {"Basic", "Bearer"}))
        return "has a scheme, but no credentials";
    const char *oddity = transport::oddity_of(value);
    return oddity != nullptr ? oddity : transport::oddity_of(trimmed(value.substr(value.find(' ') + 1)));
}

void warn_of_oddity(const std::string &subject, const char *oddity)
{
    if (oddity != nullptr)
        pg::warn(subject + " " + oddity, transport::oddity_hint);
}

} // namespace

void warn_if_pasted(const Option &option)
{
    if (option.key == "headers")
        for (const Option &header : option.items)
            warn_of_oddity("header \"" + header.key + "\"", webhook::names_secret(header.key)
                                                                ? oddity_of_login_header(header.text)
                                                                : oddity_of_any_text(header.text));
    else if (option.key != "ca") // it is read as it was meant, or refused
        warn_of_oddity("option \"" + option.key + "\"", oddity_of_any_text(option.text));
}

void warn_of_pasted_secrets(const std::string &json)
{
    for (const Option &option : pg::options_of_json(json)) {
        if (option.key == "auth" && option.json_type == "object")
            for (const std::string &oddity : webhook::oddities_of(webhook::auth_of(in_database(option.text))))
                pg::warn("in option \"auth\", " + oddity, transport::oddity_hint);
        // outbox.webhook_key() reports spaces and quotes at the ends.
        if (option.key == "secret" && trimmed(option.text) == option.text && option.text.find_first_of("\"'") != 0)
            warn_of_oddity("the secret", transport::oddity_of(option.text));
    }
}

} // namespace outbox::relay

// Converts a query's values to and from text. This is not in the header, where every folder would compile it again.
#include "pg/typed_query.hpp"

namespace outbox::pg {

void Argument::assign(std::string_view value)
{
    text.emplace(value);
}

void Argument::assign(Time value)
{
    if (value != Time{})
        text = relay::timestamp_text(value.time_since_epoch().count());
}

void Argument::assign_integer(std::int64_t value)
{
    text = std::to_string(value);
}

void Argument::append(const Argument &element)
{
    text->pop_back();
    text->append(text->size() > 1 ? "," : "").append(element.text ? "\"" : "NULL");
    for (const char c : element.text ? std::string_view(*element.text) : "") {
        if (c == '"' || c == '\\')
            *text += '\\';
        *text += c;
    }
    text->append(element.text ? "\"}" : "}");
}

std::int64_t detail::parse_integer(const Value &text)
{
    return std::stoll(text.value());
}

void detail::parse(Value &text, bool &value)
{
    value = text.value() == "t";
}

void detail::parse(Value &text, std::string &value)
{
    value = std::move(text).value();
}

void detail::parse(Value &text, Time &value)
{
    value = text ? Time(Time::duration(parse_integer(text))) : Time{};
}

void detail::parse(Value &text, Value &value)
{
    value = std::move(text);
}

} // namespace outbox::pg

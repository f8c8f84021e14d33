#include "pg/json_options.hpp"

#include "pg/encoding.hpp"
#include "pg/query.hpp"

extern "C" {
#include "utils/jsonb.h"
}

namespace outbox::pg {

namespace {

std::string text_of(JsonbValue &value)
{
    if (value.type == jbvString)
        return {value.val.string.val, static_cast<std::size_t>(value.val.string.len)};
    if (value.type == jbvNull)
        return "";
    Jsonb *json = call([&] { return JsonbValueToJsonb(&value); });
    char *text = call([&] { return JsonbToCString(nullptr, &json->root, 0); });
    std::string copy = text;
    pfree(text); // a kilobyte for each item of a list
    pfree(json);
    return copy;
}

std::vector<relay::Option> members_of(JsonbContainer *container, bool with_items)
{
    std::vector<relay::Option> members;
    std::string key;
    JsonbValue value;
    JsonbIterator *iterator = call([&] { return JsonbIteratorInit(container); });
    while (const JsonbIteratorToken token = call([&] { return JsonbIteratorNext(&iterator, &value, true); })) {
        if (token == WJB_KEY)
            key = text_of(value);
        if (token != WJB_VALUE && token != WJB_ELEM)
            continue;
        members.push_back({key, JsonbTypeName(&value), utf8(text_of(value))});
        if (with_items && value.type == jbvBinary)
            members.back().items = members_of(value.val.binary.data, false);
    }
    return members;
}

} // namespace

std::vector<relay::Option> options_of_json(const std::string &json)
{
    auto *object = reinterpret_cast<Jsonb *>(DatumGetPointer(jsonb_result(json)));
    if (!JB_ROOT_IS_OBJECT(object))
        throw Error("options must be a JSON object", ERRCODE_INVALID_PARAMETER_VALUE,
                    "For example: '{\"name\": \"value\"}'.");
    std::vector<relay::Option> options = members_of(&object->root, true);
    std::ranges::sort(options, {}, &relay::Option::key);
    return options;
}

} // namespace outbox::pg

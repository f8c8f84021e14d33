#include "pg/json_options.hpp"

#include "pg/encoding.hpp"
#include "pg/query.hpp"

extern "C" {
#include "utils/jsonb.h"
}

namespace outbox::relay {

namespace {

std::string text_of(JsonbValue &value)
{
    if (value.type == jbvString)
        return {value.val.string.val, static_cast<std::size_t>(value.val.string.len)};
    if (value.type == jbvNull)
        return "";
    Jsonb *json = pg::call([&] { return JsonbValueToJsonb(&value); });
    char *text = pg::call([&] { return JsonbToCString(nullptr, &json->root, 0); });
    std::string copy = text;
    pfree(text); // a kilobyte for each item of a list
    pfree(json);
    return copy;
}

std::vector<Option> members_of(JsonbContainer *container, bool with_items)
{
    std::vector<Option> members;
    std::string key;
    JsonbValue value;
    JsonbIterator *iterator = pg::call([&] { return JsonbIteratorInit(container); });
    while (const JsonbIteratorToken token = pg::call([&] { return JsonbIteratorNext(&iterator, &value, true); })) {
        if (token == WJB_KEY)
            key = text_of(value);
        if (token != WJB_VALUE && token != WJB_ELEM)
            continue;
        members.push_back({key, JsonbTypeName(&value), pg::utf8(text_of(value))});
        if (with_items && value.type == jbvBinary)
            members.back().items = members_of(value.val.binary.data, false);
    }
    return members;
}

} // namespace

std::vector<Option> options_of_json(const std::string &json)
{
    auto *object = reinterpret_cast<Jsonb *>(DatumGetPointer(pg::jsonb_result(json)));
    if (!JB_ROOT_IS_OBJECT(object))
        throw pg::Error("options must be a JSON object", ERRCODE_INVALID_PARAMETER_VALUE,
                        "For example: '{\"name\": \"value\"}'.");
    std::vector<Option> options = members_of(&object->root, true);
    std::ranges::sort(options, {}, &Option::key);
    return options;
}

} // namespace outbox::relay

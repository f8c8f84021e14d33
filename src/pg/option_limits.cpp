#include "pg/option_limits.hpp"

#include "pg/jsonb_size.hpp"

namespace outbox::pg {

namespace {

constexpr std::size_t max_text_size = std::size_t{8} * 1024 * 1024;

} // namespace

Jsonb *limited_jsonb(FunctionCallInfo fcinfo, int number, int max_values)
{
    Jsonb *json = PG_GETARG_JSONB_P(number);
    int values = 0;
    std::size_t size = 0;
    JsonbValue value;
    JsonbIterator *iterator = JsonbIteratorInit(&json->root);
    while (const JsonbIteratorToken token = JsonbIteratorNext(&iterator, &value, false)) {
        if (token == WJB_END_ARRAY || token == WJB_END_OBJECT)
            continue;
        values += token != WJB_KEY ? 1 : 0;
        size += content_size(value);
        if (values > max_values || size > max_text_size)
            ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                    errmsg("the JSON argument has more than %d values or 8 MB", max_values),
                    errhint("Shorten its lists. A filter can use a pattern, such as \"order.*\"."));
    }
    return json;
}

} // namespace outbox::pg

#include "pg/option_limits.hpp"

extern "C" {
#include "utils/fmgrprotos.h"
}

namespace outbox::pg {

namespace {

constexpr std::size_t max_text_size = std::size_t{8} * 1024 * 1024;

// A number such as 1e100000 is small only in jsonb.
std::size_t text_size(const JsonbValue &value)
{
    if (value.type == jbvNumeric)
        return strlen(DatumGetCString(DirectFunctionCall1(numeric_out, NumericGetDatum(value.val.numeric))));
    return value.type == jbvString ? value.val.string.len : 0;
}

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
        size += text_size(value);
        if (values > max_values || size > max_text_size)
            ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                    errmsg("the JSON argument has more than %d values or 8 MB", max_values),
                    errhint("Shorten its lists. A filter can use a pattern, such as \"order.*\"."));
    }
    return json;
}

} // namespace outbox::pg

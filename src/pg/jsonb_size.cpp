#include "pg/jsonb_size.hpp"

extern "C" {
#include "utils/fmgrprotos.h"
}

namespace outbox::pg {

std::size_t content_size(const JsonbValue &value)
{
    if (value.type != jbvNumeric)
        return value.type == jbvString ? value.val.string.len : 0;
    char *digits = DatumGetCString(DirectFunctionCall1(numeric_out, NumericGetDatum(value.val.numeric)));
    const std::size_t size = strlen(digits);
    pfree(digits);
    return size;
}

std::size_t least_text_size(Jsonb *json, std::size_t limit)
{
    std::size_t size = 0;
    JsonbValue value;
    JsonbIterator *iterator = JsonbIteratorInit(&json->root);
    while (const JsonbIteratorToken token = JsonbIteratorNext(&iterator, &value, false)) {
        CHECK_FOR_INTERRUPTS();
        if (token == WJB_KEY || token == WJB_VALUE || token == WJB_ELEM)
            size += std::max<std::size_t>(content_size(value), 1);
        if (size > limit)
            break;
    }
    return size;
}

} // namespace outbox::pg

#include "capture/json/jsonb_text.hpp"

extern "C" {
#include "utils/fmgrprotos.h"
}

namespace outbox::capture {

namespace {

void write_jsonb_word(StringInfo out, std::string_view word)
{
    append_bytes(out, word.data(), static_cast<int>(word.size()));
}

void write_jsonb_scalar(StringInfo out, const JsonbValue &value)
{
    if (value.type == jbvString) {
        write_json_string(out, value.val.string.val, value.val.string.len);
    } else if (value.type == jbvNumeric) {
        char *digits = DatumGetCString(DirectFunctionCall1(numeric_out, NumericGetDatum(value.val.numeric)));
        write_jsonb_word(out, digits);
        pfree(digits);
    } else if (value.type == jbvBool) {
        write_jsonb_word(out, value.val.boolean ? "true" : "false");
    } else {
        write_jsonb_word(out, "null");
    }
}

} // namespace

void write_jsonb(StringInfo out, Jsonb *json)
{
    enlargeStringInfo(out, static_cast<int>(VARSIZE(json)));
    const bool has_brackets = !JB_ROOT_IS_SCALAR(json); // a scalar is stored as an array of one element
    JsonbIterator *iterator = JsonbIteratorInit(&json->root);
    JsonbValue value;
    bool follows_value = false;
    while (const JsonbIteratorToken token = JsonbIteratorNext(&iterator, &value, false)) {
        CHECK_FOR_INTERRUPTS();
        if (follows_value && token != WJB_END_ARRAY && token != WJB_END_OBJECT)
            write_jsonb_word(out, ", ");
        follows_value = token != WJB_BEGIN_ARRAY && token != WJB_BEGIN_OBJECT && token != WJB_KEY;
        if (token == WJB_BEGIN_OBJECT || token == WJB_END_OBJECT)
            write_jsonb_word(out, token == WJB_BEGIN_OBJECT ? "{" : "}");
        else if (token != WJB_BEGIN_ARRAY && token != WJB_END_ARRAY)
            write_jsonb_scalar(out, value);
        else if (has_brackets)
            write_jsonb_word(out, token == WJB_BEGIN_ARRAY ? "[" : "]");
        if (token == WJB_KEY)
            write_jsonb_word(out, ": ");
    }
}

} // namespace outbox::capture

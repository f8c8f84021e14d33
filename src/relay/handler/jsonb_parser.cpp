#include "relay/handler/jsonb_parser.hpp"

#include "base/json_escape.hpp"
#include "pg/array.hpp"

extern "C" {
#include "lib/stringinfo.h"
#include "utils/fmgrprotos.h"
#include "utils/jsonb.h"
}

namespace outbox::relay {

namespace {

// Each method returns false to give up. Strings without escapes point into the text, whose end is a zero byte.
class JsonbParser {
  public:
    static constexpr std::size_t longest_text = 1 << 20;

    explicit JsonbParser(std::string_view text) : next_(text.data()), end_(text.data() + text.size()) {}

    bool parse(JsonbValue *object) { return accept('{') && parse_object(object, 1) && peek() == '\0'; }

  private:
    static constexpr int deepest = 64;
    static constexpr int longest_exponent = 3; // digits; more may overflow

    char peek()
    {
        while (*next_ == ' ' || *next_ == '\n' || *next_ == '\t' || *next_ == '\r')
            ++next_;
        return *next_;
    }

    bool accept(char expected) { return peek() == expected && skip(expected); }

    bool skip(char expected)
    {
        const bool is_there = *next_ == expected;
        next_ += is_there ? 1 : 0;
        return is_there;
    }

    bool skip_word(std::string_view word)
    {
        const bool is_there = std::string_view(next_, end_).starts_with(word);
        next_ += is_there ? word.size() : 0;
        return is_there;
    }

    bool skip_digits()
    {
        const char *first = next_;
        while (*next_ >= '0' && *next_ <= '9')
            ++next_;
        return next_ != first;
    }

    std::string_view take_plain_text()
    {
        const std::string_view plain(next_, plain_json_prefix({next_, end_}));
        next_ += plain.size();
        return plain;
    }

    // After the opening quote. It gives up at \u, which needs the server's conversion.
    bool parse_string(JsonbValue *value)
    {
        constexpr std::string_view escapes = "\"\\/bfnrt";
        constexpr std::string_view meanings = "\"\\/\b\f\n\r\t";
        std::string_view string = take_plain_text();
        if (*next_ == '\\') {
            StringInfoData copy{.data = static_cast<char *>(palloc(string.size() + 1)),
                                .maxlen = static_cast<int>(string.size() + 1)};
            appendBinaryStringInfo(&copy, string.data(), static_cast<int>(string.size()));
            while (skip('\\')) {
                const std::size_t escape = escapes.find(*next_++);
                if (escape == std::string_view::npos)
                    return false;
                appendStringInfoChar(&copy, meanings[escape]);
                const std::string_view plain = take_plain_text();
                appendBinaryStringInfo(&copy, plain.data(), static_cast<int>(plain.size()));
            }
            string = {copy.data, static_cast<std::size_t>(copy.len)};
        }
        value->type = jbvString;
        value->val.string = {.len = static_cast<int>(string.size()), .val = const_cast<char *>(string.data())};
        return skip('"');
    }

    bool parse_number(JsonbValue *value)
    {
        const char *first = next_;
        (void)skip('-');
        if ((!skip('0') && !skip_digits()) || (skip('.') && !skip_digits()))
            return false;
        if (skip('e') || skip('E')) {
            (void)(skip('+') || skip('-'));
            if (const char *exponent = next_; !skip_digits() || next_ - exponent > longest_exponent)
                return false;
        }
        value->type = jbvNumeric;
        value->val.numeric =
            DatumGetNumeric(DirectFunctionCall3(numeric_in, CStringGetDatum(pnstrdup(first, next_ - first)),
                                                ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1)));
        return true;
    }

    bool parse_array(JsonbValue *array, int depth)
    {
        pg::Vector<JsonbValue> elements;
        for (bool has_more = peek() != ']'; has_more; has_more = accept(','))
            if (!parse_value(elements.push_back({}), depth))
                return false;
        array->type = jbvArray;
        array->val.array = {.nElems = static_cast<int>(elements.size()), .elems = elements.begin(), .rawScalar = false};
        return accept(']');
    }

    // jsonb stores keys by length, and then by their bytes.
    static int compare_keys(const JsonbPair &a, const JsonbPair &b)
    {
        const int longer = a.key.val.string.len - b.key.val.string.len;
        return longer != 0 ? longer : std::memcmp(a.key.val.string.val, b.key.val.string.val, a.key.val.string.len);
    }

    // It gives up at a repeated key.
    bool parse_object(JsonbValue *object, int depth)
    {
        pg::Vector<JsonbPair> pairs;
        for (bool has_more = peek() != '}'; has_more; has_more = accept(',')) {
            JsonbPair *pair = pairs.push_back({});
            if (!accept('"') || !parse_string(&pair->key) || !accept(':') || !parse_value(&pair->value, depth))
                return false;
        }
        std::ranges::sort(pairs, [](const JsonbPair &a, const JsonbPair &b) { return compare_keys(a, b) < 0; });
        const auto are_equal = [](const JsonbPair &a, const JsonbPair &b) { return compare_keys(a, b) == 0; };
        object->type = jbvObject;
        object->val.object = {.nPairs = static_cast<int>(pairs.size()), .pairs = pairs.begin()};
        return std::ranges::adjacent_find(pairs, are_equal) == pairs.end() && accept('}');
    }

    bool parse_value(JsonbValue *value, int depth)
    {
        const char first = peek();
        if (skip('"'))
            return parse_string(value);
        if (skip('{'))
            return depth < deepest && parse_object(value, depth + 1);
        if (skip('['))
            return depth < deepest && parse_array(value, depth + 1);
        if (skip_word("null")) {
            value->type = jbvNull;
            return true;
        }
        if (!skip_word("true") && !skip_word("false"))
            return parse_number(value);
        value->type = jbvBool;
        value->val.boolean = first == 't';
        return true;
    }

    const char *next_;
    const char *end_;
};

} // namespace

Datum parse_jsonb(const char *text)
{
    const std::string_view json = text;
    JsonbValue object{};
    if (json.size() <= JsonbParser::longest_text && JsonbParser(json).parse(&object))
        return JsonbPGetDatum(JsonbValueToJsonb(&object));
    return DirectFunctionCall1(jsonb_in, CStringGetDatum(text));
}

} // namespace outbox::relay

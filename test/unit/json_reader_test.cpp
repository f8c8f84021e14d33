#include "base/json_reader.hpp"

#include <gtest/gtest.h>

namespace outbox {
namespace {

// The empty string if the text is valid.
std::string problem_of(const std::string &text)
try {
    read_json(text);
    return "";
} catch (const JsonError &error) {
    return error.what();
}

TEST(JsonReader, RoundsNoNumber)
{
    for (const std::string number : {"-9223372036854775808", "18446744073709551615", "123456789012345678901234567890",
                                     "1.10", "0.1234567890123456789012345", "1E3"})
        EXPECT_EQ(read_json("[" + number + "]").children.at(0).text, number);
}

TEST(JsonReader, KeepsTheBytesOfArraysAndObjects)
{
    const JsonValue value = read_json("\xEF\xBB\xBF { \"b\":[ 1.0,{\"z\" :\"]}\\u0041\", \"a\":2}],\"c\":{}}\n");
    EXPECT_EQ(value["b"].source, R"([ 1.0,{"z" :"]}\u0041", "a":2}])");
    EXPECT_EQ(value["b"].children.at(1).source, R"({"z" :"]}\u0041", "a":2})");
    EXPECT_EQ(value["b"].children.at(1)["z"].text, "]}A");
    EXPECT_EQ(value["c"].source, "{}");
}

TEST(JsonReader, FindsTheLastMemberOfAName)
{
    EXPECT_EQ(read_json(R"({"a": 1, "a": 2})")["a"].text, "2");
    EXPECT_EQ(read_json(R"({"a": {"b": 1}})").find("b"), nullptr);
    EXPECT_EQ(read_json("[1]").find(""), nullptr);
}

TEST(JsonReader, LimitsTheDepth)
{
    const auto nested = [](std::size_t depth) { return std::string(depth, '[') + std::string(depth, ']'); };
    EXPECT_EQ(problem_of(nested(64)), "");
    EXPECT_EQ(problem_of(nested(65)), "line 1: it is nested more than 64 levels deep");
    EXPECT_EQ(problem_of(nested(500'000)), problem_of(nested(65)));
}

TEST(JsonReader, AResponseMayHaveBrokenCharacters)
{
    for (const std::string echo : {R"({"a": "cut \ud83d"})", R"(["\uDE00"])", "[\"f\xFCr\"]", "[\"\xF0\x9F\"]"}) {
        const std::string response = "\xEF\xBB\xBF{\"echo\": " + echo + ", \"errors\": false}";
        EXPECT_EQ(read_json_response(response)["errors"].text, "false");
        EXPECT_EQ(read_json_response(response)["echo"].source, echo);
    }
    EXPECT_EQ(read_json_response("{\"\u00E9\": 1}")["\u00E9"].text, "1");
    EXPECT_THROW(read_json_response("{\"errors\": false, \"a\": \"\xFC"), JsonError);
}

TEST(JsonReader, NamesAMistakeWithItsLineButQuotesNothing)
{
    const std::pair<const char *, const char *> cases[] = {
        {R"("password": s3cret})", "invalid literal"},
        {R"("password": 's3cret'})", "invalid literal"},
        {"\u00A0\"password\": \"s3cret\"}", "invalid literal"},
        {R"("password": "s3 - cret; last read" x})", "invalid literal"},
        {R"("password" "s3cret"})", "unexpected string literal; expected ':'"},
        {R"("password": "s3cret",})", "unexpected '}'"},
        {R"("password": "s3\cret"})", "invalid string: forbidden character after backslash"},
        {"\"password\": \"s3cret}\n", "invalid string: control character U+000A"},
        {"\"password\": \"s3cret\xFC\"}", "invalid string: ill-formed UTF-8 byte"},
        {R"("password": "s3cret)", "invalid string: missing closing quote"},
        {"\"password\": \"s3cret\"\n", "unexpected end of input; expected '}'"},
        {R"("password": 777e777})", "a number is out of range"}};
    for (const auto &[line, cause] : cases) {
        const std::string problem = problem_of(std::string("{\"user\": \"relay\",\r\n") + line);
        EXPECT_TRUE(problem.starts_with(std::string("line 2: ") + cause)) << problem;
        for (const char *part : {"s3", "cret", "777", "password", "relay"})
            EXPECT_EQ(problem.find(part), std::string::npos) << problem;
    }
}

} // namespace
} // namespace outbox

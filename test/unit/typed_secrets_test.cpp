#include "base/typed_json.hpp"
#include "transport/login_doubt.hpp"

#include <gtest/gtest.h>

#include <utility>

namespace outbox {
namespace {

TEST(TypedJson, CommentsAboveAnObjectBecomeBlankLines)
{
    EXPECT_EQ(blank_leading_comments("\xEF\xBB\xBF//a\r\n#b\n/*\n*/{\"c\": \"//\"}"),
              "    \n  \n  \n  {\"c\": \"//\"}");
}

TEST(TypedJson, AUserAndAPasswordThatResembleThemStayAsTheyAre)
{
    for (const char *text : {"#relay\n{p:w}\n", "//relay\np\n", "/*\n{\"a\": 1}", "relay\n{\"a\": 1}", "#", ""})
        EXPECT_EQ(blank_leading_comments(text), text);
}

TEST(TypedJson, AMistakeIsNamedWithItsLineButNotQuoted)
{
    const std::pair<const char *, const char *> cases[] = {
        {R"("password": s3cret})", "a value without double quotes"},
        {R"("password": #s3cret})", "a value without double quotes"},
        {R"("password": 3s3cret})", "a value without double quotes"},
        {R"("password": 007})", "a value without double quotes"},
        {R"("password": 12-34})", "a value without double quotes"},
        {R"(password: "s3cret"})", "a name or value without double quotes"},
        {R"("password": })", "a name without a value"},
        {R"("password": 's3cret'})", "quotes other than"},
        {"\"password\": \u201Cs3cret\u201D}", "quotes other than"},
        {"\u00A0\"password\": \"s3cret\"}", "an invisible character"},
        {R"("password": "s3cret" // ours)", "a comment"},
        {R"("password": "s3cret",})", "a closing brace or bracket after a comma"},
        {R"("password": "s3"cret"})", "a missing comma or colon, or a double quote"},
        {R"("password": "s3\cret"})", "a backslash"},
        {R"("password": "s3\usecret"})", "a backslash"},
        {R"("password": "s3cret\)", "a backslash"},
        {"\"password\": \"s3cret}\n", "a tab or line break"},
        {R"("password": "s3cret)", "no closing double quote"},
        {"\"password\": \"s3cret\"\n", "no closing brace"},
        {R"("password": "s3cret"};)", "text after"}};
    const std::string valid_line = "{\"a\": [-1.5e3, 0, true, null, {}], \"b\": \"\u201C\\\"\\u00fc # '\",\r\n";
    for (const auto &[line, cause] : cases) {
        const std::string mistake = json_mistake(valid_line + line);
        EXPECT_TRUE(mistake.starts_with(std::string(": line 2 has ") + cause)) << line << mistake;
        EXPECT_FALSE(contains_any(mistake, {"s3", "cret"}));
    }
    EXPECT_EQ(json_mistake(valid_line + "\"c\": 1}\n"), "");
    EXPECT_EQ(json_mistake("{\"password\": \"gr\xFCn\"}"), ": the text is not UTF-8");
}

TEST(LoginDoubt, NamesWhatLooksLikeASlip)
{
    const std::pair<const char *, const char *> cases[] = {
        {"s3cret ", "whitespace"},        {"\ts3cret", "whitespace"},    {"s3cret\r", "whitespace"},
        {"s3cret\xE9", "not UTF-8"},      {"s3cret\u00A0", "invisible"}, {"\"s3cret\"", "quotes"},
        {"\u201Cs3cret\u201D", "quotes"}, {R"({"a":"s3cret"})", "JSON"}, {"${s3cret}", "variable"},
        {"s3cret # ours", "comment"}};
    for (const auto &[text, cause] : cases) {
        const std::string doubt = transport::login_doubt("relay", text);
        EXPECT_TRUE(doubt.starts_with(" (the password ") && contains_any(doubt, {cause})) << text << doubt;
        EXPECT_FALSE(contains_any(doubt, {"s3", "cret"}));
        EXPECT_TRUE(transport::login_doubt(text, "p").starts_with(" (the user name ")) << text;
    }
    for (const char *password : {"", "s3 cret", "{s3#cret}", "gr\u00FCn\U0001F511"})
        EXPECT_EQ(transport::login_doubt("relay", password), "");
}

} // namespace
} // namespace outbox

#include "base/command_output.hpp"
#include "relay/broker/credentials_text.hpp"
#include "base/option_error.hpp"

#include <gtest/gtest.h>

#include <stdexcept>

namespace outbox::relay {
namespace {

using namespace std::chrono_literals;
using Clock = std::chrono::steady_clock;

TEST(CredentialsText, HasTheUserOnOneLineAndThePasswordOnTheNext)
{
    for (const char *text :
         {"relay\np: w\n", "relay\np: w", "relay\r\np: w\r\n", "relay\np: w\n\n", "#ours\nrelay\np: w\n# end\n"}) {
        const Credentials read = parse_credentials(text);
        EXPECT_EQ(read.user, "relay") << text;
        EXPECT_EQ(read.password, "p: w") << text;
    }
}

TEST(CredentialsText, IsRefusedWithoutAWordOfItIfItIsNotTwoLines)
{
    for (const char *text : {"", "s3cret", "s3cret\n", "\ns3cret\n", "a\ns3cret\nmore\n"}) {
        try {
            parse_credentials(text);
            ADD_FAILURE() << "accepted: " << text;
        } catch (const OptionError &error) {
            EXPECT_EQ((error.what() + error.hint()).find("s3cret"), std::string::npos);
        }
    }
}

TEST(CredentialsText, ASettingIsNeverTakenForTheUser)
{
    for (const char *text :
         {"RABBITMQ_PASSWORD=s3cret\nDEBUG=1\n", "export SECRET_KEY='s3cret'\nx\n", "DEBUG=1\nRABBITMQ_PASS=s3cret\n",
          "amqp://relay:s3cret@mq/\n# the broker\n", "api_key: s3cret\nx\n", "password: s3cret\nuser: relay\n",
          "[{\"user\":\"relay\",\"password\":\"s3cret\"}]\nx\n"})
        EXPECT_THROW(parse_credentials(text), OptionError) << text;
    for (const std::string user :
         {"CN=relay,O=acme", "MjoxODgwNzc=", "MjoxODgwNw==", "tenant:relay", "relay@example.com"})
        EXPECT_EQ(parse_credentials(user + "\npass=word\n").user, user);
}

TEST(CredentialsText, IsReadAsEditorsSaveIt)
{
    for (const char *text :
         {"\nrelay\n\n#p w\n \n", "# the broker\nrelay \n#p w\n", "// the broker\nrelay\n#p w", "relay\r#p w\r",
          "RABBITMQ_USER=relay\t# ours\rRABBITMQ_PASSWORD='#p w'\r",
          "DB_USER=app\r\nDB_PASSWORD=${X}\r\nexport RABBITMQ_USER=\"relay\" # "
          "ours\r\nRABBITMQ_PASSWORD=old\r\nRABBITMQ_PASSWORD=\"#p w\"\r\n",
          "#a\r\n// b\r\n/* c */ {\"username\": \"relay\", // d\r\n\"password\": \"#p\\u0020w\"}\r\n",
          R"({"SecretString": "{\"user\": \"relay\", \"password\": \"#p w\"}"})",
          R"({"SecretString": "relay\n#p w"})"}) {
        const Credentials read = parse_credentials(text);
        EXPECT_EQ(read.user, "relay") << text;
        EXPECT_EQ(read.password, "#p w") << text;
    }
}

TEST(CredentialsText, NamesTheCauseAndNeverUsesThoseOfAnotherService)
{
    const std::pair<const char *, const char *> cases[] = {
        {"POSTGRES_USER=app\nPOSTGRES_PASSWORD=s3cret\n", "settings, but not RABBITMQ_USER"},
        {"AMQP_USER=relay\nAMQP_PASSWORD=s3cret\nDEBUG=1\n", "settings, but not RABBITMQ_USER"},
        {"RABBITMQ_USER=relay\nRABBITMQ_PASS=s3cret\n", "RABBITMQ_PASSWORD is missing or empty"},
        {"RABBITMQ_USER=relay\nRABBITMQ_PASSWORD= # s3cret\n", "RABBITMQ_PASSWORD is missing or empty"},
        {"RABBITMQ_USER=\nRABBITMQ_PASSWORD=s3cret\n", "RABBITMQ_USER is missing or empty"},
        {"RABBITMQ_USER=relay\nRABBITMQ_PASSWORD='s3cret\n", "line 2 of the broker's credentials has no closing quote"},
        {"RABBITMQ_USER=relay\nRABBITMQ_PASSWORD=\"s3\"cret\"\n", "text after the closing quote"},
        {"RABBITMQ_USER=relay\nRABBITMQ_PASSWORD=${s3cret}\n", "a variable"},
        {"RABBITMQ_USER=relay\nRABBITMQ_PASSWORD=\"a #${s3cret}\"\n", "a variable"},
        {" \r\n", "empty"},
        {"relay s3cret\n", "but one"},
        {"#relay\ns3cret\n", "but one"},
        {"relay\n# the password\n#s3cret\n", "but more"},
        {"# ours\n{\"user\": \"relay\",\n\"password\": s3cret}", "not valid JSON: line 3: invalid literal"},
        {R"({"user": "relay", "pass": "s3cret"})", "lack"},
        {R"({"data": {"user": "relay", "password": "s3cret"}})", "lack"},
        {R"({"user": "relay", "password": 1.50})", "\"password\" of the broker's credentials is not a string"},
        {R"({"user": "relay", "password": "s3\u0000cret"})", "zero byte"}};
    for (const auto &[text, cause] : cases) {
        try {
            parse_credentials(text);
            ADD_FAILURE() << "accepted: " << text;
        } catch (const OptionError &error) {
            EXPECT_NE(std::string(error.what()).find(cause), std::string::npos) << error.what();
            EXPECT_EQ((error.what() + error.hint()).find("s3"), std::string::npos) << error.what();
        }
    }
}

TEST(CredentialsText, APasswordMayLookLikeJsonOrAVariable)
{
    EXPECT_EQ(parse_credentials("relay\n{\"a\": 1}\n").password, "{\"a\": 1}");
    for (const std::string value : {"'${a}'", R"("\${a}")"})
        EXPECT_EQ(parse_credentials("RABBITMQ_USER=relay\nRABBITMQ_PASSWORD=" + value).password, "${a}");
}

// The error's text; empty: there was none.
std::string failure(const std::string &command, std::chrono::milliseconds limit = 5s)
{
    try {
        command_output(command, Clock::now() + limit, 100);
    } catch (const std::runtime_error &error) {
        return error.what();
    }
    return {};
}

TEST(CommandOutput, IsWhatTheShellCommandPrints)
{
    EXPECT_EQ(command_output("printf 'a\\nb' | cat; cat", Clock::now() + 5s, 100), "a\nb");
}

TEST(CommandOutput, ACommandThatFailsIsAnErrorThatQuotesNothing)
{
    EXPECT_EQ(failure("echo s3cret; exit 3"), "the command failed with exit code 3");
    EXPECT_EQ(failure("kill -9 $$"), "the command was ended by signal 9");
    EXPECT_EQ(failure("head -c 101 /dev/zero"), "the command prints more than 100 bytes");
}

TEST(CommandOutput, ACommandThatHangsIsKilledWithAllItStarted)
{
    const auto before = Clock::now();
    EXPECT_EQ(failure("sleep 30 & sleep 30", 200ms), "the command did not end in time");
    EXPECT_EQ(failure("exec >&-; sleep 30", 200ms), "the command did not end in time");
    EXPECT_LT(Clock::now() - before, 5s);
}

} // namespace
} // namespace outbox::relay

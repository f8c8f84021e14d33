#include "base/command_output.hpp"
#include "base/typed_json.hpp"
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
    for (const char *text : {"relay\np: w\n", "relay\np: w", "relay\r\np: w\r\n", "relay\np: w\n\n"}) {
        const Credentials read = credentials_of_lines(text);
        EXPECT_EQ(read.user, "relay") << text;
        EXPECT_EQ(read.password, "p: w") << text;
    }
}

TEST(CredentialsText, IsRefusedWithoutAWordOfItIfItIsNotTwoLines)
{
    for (const char *text : {"", "s3cret", "s3cret\n", "\ns3cret\n", "a\ns3cret\nmore\n"}) {
        try {
            credentials_of_lines(text);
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
        EXPECT_THROW(credentials_of_lines(text), OptionError) << text;
    for (const std::string user :
         {"CN=relay,O=acme", "MjoxODgwNzc=", "MjoxODgwNw==", "tenant:relay", "relay@example.com"})
        EXPECT_EQ(credentials_of_lines(user + "\npass=word\n").user, user);
}

TEST(CredentialsText, IsReadAsEditorsSaveIt)
{
    for (const char *text :
         {"\nrelay\n\n#p w\n \n", "# the broker\nrelay \n#p w\n", "// the broker\nrelay\n#p w", "relay\r#p w\r",
          "RABBITMQ_USER=relay\t# ours\rRABBITMQ_PASSWORD='#p w'\r", "MQ_USER=relay\nMQ_PASS='#p w'"}) {
        const Credentials read = credentials_of_lines(text);
        EXPECT_EQ(read.user, "relay") << text;
        EXPECT_EQ(read.password, "#p w") << text;
    }
}

TEST(CredentialsText, NamesTheCauseAndNeverUsesThoseOfAnotherService)
{
    using namespace std::string_literals;
    const std::pair<std::string, const char *> cases[] = {
        {"POSTGRES_USER=app\nPOSTGRES_PASSWORD=s3cret\n", "another service"},
        {"RABBITMQ_USER=relay\nOTHER_USER=app\nOTHER_PASSWORD=s3cret\n", "missing or empty"},
        {" \r\n", "empty"},
        {"relay s3cret\n", "but one"},
        {"'relay\\ns3cret'\n", "Remove the quotes"},
        {"RABBITMQ_USER=\nRABBITMQ_PASSWORD=s3cret\n", "missing or empty"},
        {"\xFF\xFEr\0\n\0s\0\n\0"s, "UTF-16"}};
    for (const auto &[text, cause] : cases) {
        try {
            credentials_of_lines(text);
            ADD_FAILURE() << "accepted: " << text;
        } catch (const OptionError &error) {
            EXPECT_NE((error.what() + error.hint()).find(cause), std::string::npos) << error.what();
        }
    }
}

TEST(CredentialsText, IsJsonIfItBeginsWithABrace)
{
    EXPECT_TRUE(looks_like_json(" \n{\"user\": \"a\"}"));
    EXPECT_FALSE(looks_like_json("user\n{password\n"));
    EXPECT_FALSE(looks_like_json(""));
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

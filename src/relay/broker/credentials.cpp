#include "relay/broker/credentials.hpp"

#include "base/command_output.hpp"
#include "relay/broker/credentials_text.hpp"
#include "base/option_error.hpp"
#include "base/file_kind.hpp"
#include "pg/guard.hpp"

#include <fstream>
#include <iterator>

extern "C" {
#include "mb/pg_wchar.h"
}

namespace outbox::relay {

namespace {

constexpr std::size_t longest = 65536;

std::string file_text(const std::string &path, const std::string &prefix)
{
    if (transport::reading_may_hang(path))
        throw OptionError(prefix + "credentials_file \"" + path + "\" is a pipe or a device",
                          "Use " + prefix + "credentials_command to read credentials from a program.");
    errno = 0;
    std::ifstream file(path, std::ios::binary);
    std::string text(longest + 1, '\0');
    file.read(text.data(), static_cast<std::streamsize>(text.size()));
    if (!file.is_open() || file.bad())
        throw OptionError("could not read " + prefix + "credentials_file \"" + path +
                              "\": " + (errno != 0 ? strerror(errno) : "it is no file"),
                          "Make the file readable by the server's operating system user.");
    text.resize(static_cast<std::size_t>(file.gcount()));
    if (text.size() > longest)
        throw OptionError(prefix + "credentials_file \"" + path + "\" is longer than 65536 bytes",
                          "The file must contain only the credentials.");
    return text;
}

std::string printed_text(const std::string &command, const std::string &prefix,
                         std::chrono::steady_clock::time_point deadline, const std::function<void()> &attend)
{
    try {
        return command_output(command, deadline, longest, attend);
    } catch (const pg::Error &) {
        throw; // a cancel, which is no fault of the command
    } catch (const std::runtime_error &error) {
        throw OptionError(
            prefix + "credentials_command: " + error.what(),
            "See the server log for its standard error. The command must finish within outbox_relay.connect_timeout.");
    }
}

} // namespace

std::string read_credentials_text(const CredentialsSource &source, std::chrono::steady_clock::time_point deadline,
                                  const std::function<void()> &attend)
{
    std::string text = source.file.empty() ? printed_text(source.command, source.prefix, deadline, attend)
                                           : file_text(source.file, source.prefix);
    const int valid = pg_encoding_verifymbstr(PG_UTF8, text.data(), static_cast<int>(text.size()));
    if (valid < std::ssize(text))
        throw OptionError("line " + std::to_string(1 + std::count(text.begin(), text.begin() + valid, '\n')) +
                              " of the credentials is not UTF-8 text",
                          "Save them as UTF-8, and not as UTF-16 or in a code page.");
    constexpr std::string_view byte_order_mark = "\xEF\xBB\xBF";
    return text.starts_with(byte_order_mark) ? text.substr(byte_order_mark.size()) : text;
}

void read_credentials(const CredentialsSource &source, std::chrono::steady_clock::time_point deadline,
                      transport::AmqpUrl *url)
{
    if (!source.is_set())
        return;
    if (!source.file.empty() && !source.command.empty())
        throw OptionError("both outbox_relay.credentials_file and outbox_relay.credentials_command are set",
                          "Unset one of the two settings.");
    Credentials read = parse_credentials(read_credentials_text(source, deadline));
    url->user_is_secret = true;
    url->user = std::move(read.user);
    url->password = std::move(read.password);
}

} // namespace outbox::relay

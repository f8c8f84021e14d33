#include "relay/broker/credentials.hpp"

#include "base/typed_json.hpp"
#include "base/typed_text.hpp"
#include "pg/guard.hpp"
#include "base/command_output.hpp"
#include "relay/broker/credentials_text.hpp"
#include "base/option_error.hpp"
#include "worker/worker.hpp"
#include "base/file_kind.hpp"

#include <fstream>
#include <iterator>

extern "C" {
#include "access/xact.h"
#include "mb/pg_wchar.h"
#include "utils/fmgrprotos.h"
#include "utils/jsonb.h"
#include "utils/memutils.h"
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
                          hint_with_cause(path, "Make the file readable by the server's operating system user."));
    text.resize(static_cast<std::size_t>(file.gcount()));
    if (text.size() > longest)
        throw OptionError(prefix + "credentials_file \"" + path + "\" is longer than 65536 bytes",
                          "The file must contain only the credentials.");
    return text;
}

std::string printed_text(const std::string &command, const std::string &prefix,
                         std::chrono::steady_clock::time_point deadline)
{
    try {
        return command_output(command, deadline, longest);
    } catch (const std::runtime_error &error) {
        throw OptionError(
            prefix + "credentials_command: " + error.what(),
            "See the server log for its standard error. The command must finish within outbox_relay.connect_timeout.");
    }
}

// The string member of the object by one of its names, in UTF-8; null: there is none.
const char *member(Jsonb *object, std::initializer_list<const char *> names)
{
    for (const char *name : names) {
        JsonbValue value;
        if (getKeyJsonValueFromContainer(&object->root, name, static_cast<int>(strlen(name)), &value) != nullptr &&
            value.type == jbvString) {
            char *text = pnstrdup(value.val.string.val, value.val.string.len);
            return pg_server_to_any(text, value.val.string.len, PG_UTF8);
        }
    }
    return nullptr;
}

// The name of the member that is a number, or null. jsonb does not keep its spelling, so it cannot serve as text.
const char *numeric_member(Jsonb *object)
{
    for (const char *name : {"user", "username", "password"}) {
        JsonbValue value;
        if (getKeyJsonValueFromContainer(&object->root, name, static_cast<int>(strlen(name)), &value) != nullptr &&
            value.type == jbvNumeric)
            return name;
    }
    return nullptr;
}

Credentials from_text(std::string text);

// jsonb_in and no query: what a statement is given, an extension that logs statements may show.
Credentials from_json(const std::string &text)
{
    struct Members {
        const char *user;
        const char *password;
        const char *nested; // in a reply of AWS Secrets Manager
        const char *numeric;
    };
    MemoryContext memory = pg::call(
        [] { return AllocSetContextCreate(CurrentMemoryContext, "outbox_relay credentials", ALLOCSET_SMALL_SIZES); });
    const std::unique_ptr<MemoryContextData, void (*)(MemoryContext)> deleted(memory, [](MemoryContext context) {
        MemoryContextReset(context);
        MemoryContextDelete(context);
    });
    Members members{};
    try {
        members = pg::call([&] {
            MemoryContext caller = MemoryContextSwitchTo(memory);
            const char *input = pg_any_to_server(text.c_str(), static_cast<int>(text.size()), PG_UTF8);
            auto *object = DatumGetJsonbP(DirectFunctionCall1(jsonb_in, CStringGetDatum(input)));
            Members found{};
            if (JB_ROOT_IS_OBJECT(object))
                found = {member(object, {"user", "username"}), member(object, {"password"}),
                         member(object, {"SecretString"}), numeric_member(object)};
            MemoryContextSwitchTo(caller);
            return found;
        });
    } catch (const pg::Error &) {
        // Its text might quote what was read.
        throw OptionError("the broker's credentials are not valid JSON" + json_mistake(text), credentials_form);
    }
    if (members.password == nullptr && members.nested != nullptr)
        return from_text(members.nested);
    if (members.user != nullptr && members.password != nullptr)
        return {members.user, members.password};
    if (members.numeric != nullptr)
        throw OptionError(std::string("\"") + members.numeric + "\" of the broker's credentials is not a string",
                          "Put its value in double quotes.");
    throw OptionError("the broker's credentials lack \"user\" or \"password\"", credentials_form);
}

Credentials from_text(std::string text)
{
    text = blank_leading_comments(text);
    Credentials read;
    if (!looks_like_json(text))
        read = credentials_of_lines(text);
    else if (IsTransactionState())
        read = from_json(text);
    else // its encoding may have to be converted, which needs the catalog
        in_transaction("reading credentials", [&] { read = from_json(text); });
    return read;
}

} // namespace

std::string read_credentials_text(const CredentialsSource &source, std::chrono::steady_clock::time_point deadline)
{
    return source.file.empty() ? printed_text(source.command, source.prefix, deadline)
                               : file_text(source.file, source.prefix);
}

void read_credentials(const CredentialsSource &source, std::chrono::steady_clock::time_point deadline,
                      transport::AmqpUrl *url)
{
    if (!source.is_set())
        return;
    if (!source.file.empty() && !source.command.empty())
        throw OptionError("both outbox_relay.credentials_file and outbox_relay.credentials_command are set",
                          "Unset one of the two settings.");
    Credentials read = from_text(read_credentials_text(source, deadline));
    url->user_is_secret = true;
    url->user = std::move(read.user);
    url->password = std::move(read.password);
}

} // namespace outbox::relay

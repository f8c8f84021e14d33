// libFuzzer: the parsers of option values, broker URLs, credentials and SQL comments. Each accepts its input or throws
// the error that carries a hint. The first byte chooses the parser.
#include "base/json_reader.hpp"
#include "capture/event/sql_comments.hpp"
#include "inbox/inbox_options.hpp"
#include "jobs/job_options.hpp"
#include "relay/broker/queue_options.hpp"
#include "relay/broker/server_options.hpp"
#include "relay/webhook/access_token.hpp"
#include "relay/webhook/url.hpp"
#include "transport/amqp/amqp_url.hpp"

#include <functional>
#include <sstream>

namespace {

using namespace outbox;

// A line per option: its name, "=", a byte for the JSON type, and its value. Commas separate the items of a list.
std::vector<relay::Option> options_of(const std::string &text)
{
    constexpr std::array types{"string", "number", "boolean", "array", "object", "null"};
    std::vector<relay::Option> options;
    std::istringstream lines(text);
    for (std::string name, value; std::getline(lines, name, '=') && std::getline(lines, value) && !value.empty();) {
        const std::string type = types.at(static_cast<unsigned char>(value.front()) % types.size());
        relay::Option option{name, type, value.substr(1)};
        std::istringstream items(type == "array" || type == "object" ? option.text : "");
        for (std::string item; std::getline(items, item, ',');)
            option.items.push_back({type == "object" ? item : "", "string", item});
        options.push_back(option);
    }
    return options;
}

const std::array<std::function<void(const std::string &)>, 16> parsers{
    [](const std::string &text) { relay::parse_options(options_of(text)); },
    [](const std::string &text) { inbox::parse_inbox_options(options_of(text)); },
    [](const std::string &text) { relay::parse_server_options(options_of(text), {}); },
    [](const std::string &text) { relay::parse_mapping_options(options_of(text)); },
    [](const std::string &text) { relay::declare_options("queue", {}, options_of(text)); },
    [](const std::string &text) { webhook::parse_options(options_of(text)); },
    [](const std::string &text) { jobs::parse_replay_options(options_of(text)); },
    [](const std::string &text) { webhook::host_of_url(text); },
    [](const std::string &text) { read_json_file(text, "values", ""); },
    [](const std::string &text) { webhook::with_target(webhook::encoded_url(text), text); },
    [](const std::string &text) {
        webhook::Routes({.items = {{"*", "string", "PUT /" + text}}}).find({.entity_id = text}, true);
    },
    [](const std::string &text) { webhook::TokenClient().take({.status = 200, .excerpt = text}, {}); },
    [](const std::string &text) { transport::parse_amqp_url(text); },
    [](const std::string &text) { relay::parse_credentials(text); },
    [](const std::string &text) {
        for (const auto backslash : {capture::Backslash::literal, capture::Backslash::escape})
            capture::find_comment_tag(text, "u", backslash);
    },
    [](const std::string &text) {
        std::array<char, 16> buffer{};
        capture::decode_tag_value(text, buffer);
    },
};

} // namespace

// NOLINTNEXTLINE(readability-identifier-naming): libFuzzer looks for this name
extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t *data, std::size_t size)
try {
    if (size > 0)
        parsers.at(data[0] % parsers.size())({reinterpret_cast<const char *>(data + 1), size - 1});
    return 0;
} catch (const relay::OptionError &) {
    return 0;
} catch (const transport::UrlError &) {
    return 0;
}

#include "relay/webhook/json_members.hpp"

#include "relay/message/options.hpp"

#include <charconv>
#include <tuple>
#include <utility>

namespace outbox::webhook {

namespace {

// The opening quote is already gone.
std::string take_json_string(std::string_view &json)
{
    const auto take = [&](std::size_t size) {
        return std::exchange(json, json.substr(std::min(size, json.size()))).substr(0, size);
    };
    std::string text;
    for (std::string_view next = take(1); !next.empty() && next != "\""; next = take(1)) {
        if (next != "\\") {
            text += next;
        } else if (next = take(1); next != "u") {
            text += relay::is_one_of(next, {"/", "\\", "\""}) ? next : " ";
        } else {
            const std::string_view digits = take(4);
            unsigned code = ' ';
            std::from_chars(digits.data(), digits.data() + digits.size(), code, 16);
            text += static_cast<char>(std::min(code, 0x7FU));
        }
    }
    return text;
}

} // namespace

std::map<std::string, std::string> json_members(std::string_view json)
{
    std::map<std::string, std::string> members;
    std::string name;
    bool is_value = false;
    for (int depth = 0; !json.empty();) {
        const char c = std::exchange(json, json.substr(1)).front();
        const int depth_before = std::exchange(depth, depth + (c == '{' || c == '[') - (c == '}' || c == ']'));
        const int level = std::min(depth_before, depth); // a bracket belongs to what surrounds it
        const std::string text = c == '"' ? take_json_string(json) : std::string(1, c);
        if (level > 1 && is_value && c > ' ')
            members[name].resize(2, ' ');
        if (level != 1)
            continue;
        if (c == ':' || c == ',')
            is_value = c == ':';
        else if (c == '"')
            (is_value ? members[name] : name) = text;
        else if (is_value && c > ' ')
            members[name] += c;
    }
    return members;
}

std::vector<std::pair<std::string, std::string_view>> json_children(std::string_view json)
{
    std::vector<std::pair<std::string, std::string_view>> children;
    std::string name;
    std::string last_string;
    const char *start = nullptr; // of the current value
    for (int depth = 0; !json.empty();) {
        const char *at = json.data();
        json.remove_prefix(1);
        if (*at == '"')
            last_string = take_json_string(json);
        if (depth == 1 && (*at == ',' || *at == '}' || *at == ']') && start != nullptr)
            children.emplace_back(std::exchange(name, {}), std::string_view(std::exchange(start, nullptr), at));
        else if (depth == 1 && *at == ':')
            std::tie(name, start) = std::pair(last_string, nullptr);
        else if (depth == 1 && start == nullptr && *at > ' ')
            start = at;
        depth += (*at == '{' || *at == '[') - (*at == '}' || *at == ']');
        if (depth <= 0 && *at > ' ')
            return children;
    }
    return {};
}

} // namespace outbox::webhook

// Reads the JSON object of a response, which may be invalid. The server's parser would need a transaction. Plain C++.
#pragma once

#include <map>
#include <string>
#include <string_view>

namespace outbox::webhook {

// The top-level members. A string has no quotes, and its escapes for anything but visible ASCII become spaces or DEL.
// An array or object is only its brackets, with a space between them unless it is empty.
std::map<std::string, std::string> json_members(std::string_view json);

} // namespace outbox::webhook

// Reads the JSON object of a response, which may be invalid. The server's parser would need a transaction. Plain C++.
#pragma once

#include <map>
#include <string>
#include <string_view>
#include <vector>

namespace outbox::webhook {

// The top-level members. A string has no quotes, and its escapes for anything but visible ASCII become spaces or DEL.
// An array or object is only its brackets, with a space between them unless it is empty.
std::map<std::string, std::string> json_members(std::string_view json);

// The members of an object, or the elements of an array, which have no names. Each value is its text in `json`. Text
// that is neither, or that is cut off, has none.
std::vector<std::pair<std::string, std::string_view>> json_children(std::string_view json);

} // namespace outbox::webhook

// JSON as the input of the option grammar. C++ regime, inside a transaction.
#pragma once

#include "base/option_grammar.hpp"

namespace outbox::pg {

// The members of a JSON object in key order, with their direct items. Values are in UTF-8. Throws pg::Error.
std::vector<relay::Option> options_of_json(const std::string &json);

} // namespace outbox::pg

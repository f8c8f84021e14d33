// Warnings about values that seem to have been pasted with something extra. Any of them may be meant, so none is
// changed or refused, and any may be secret, so none is quoted. C++ regime, inside a transaction.
#pragma once

#include "base/option_grammar.hpp"

namespace outbox::relay {

// For an option of a relay, inbox, webhook or queue.
void warn_if_pasted(const Option &option);

// For "secret" and "auth" among the options (JSON) that a webhook is given. They are stored apart from the others.
void warn_of_pasted_secrets(const std::string &json);

} // namespace outbox::relay

// Finds what the rules need but a subscription does not carry. PostgreSQL reports none of this: the replica just has a
// default in place of a value, or lacks a row. C++ regime, inside a transaction.
#pragma once

#include "pg/postgres.hpp"
#include "pull/source_session.hpp"

namespace outbox::replica {

// Returns a sentence for each gap. `publications` is the text of an array.
// Throws pull::SourceError, and pg::Error with lock_not_available if a table here is locked.
std::vector<std::string> find_publication_gaps(Oid subscription, const std::string &publications,
                                               pull::SourceSession &source);

} // namespace outbox::replica

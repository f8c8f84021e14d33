// Spares an insert into the log the descent through each index. Server regime.
//
// A B-tree tries its last leaf first if the backend knows that page, but it remembers the page only from about 100,000
// entries on. Most slices are smaller. The page number is only a hint: the server checks it under the page's lock, and
// forgets it when the page is full or the key does not belong there.
#pragma once

#include "pg/postgres.hpp"

namespace outbox::log {

// The index is a locked B-tree, whose keys mostly ascend.
void remember_last_leaf(Oid oid);

} // namespace outbox::log

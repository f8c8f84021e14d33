// Each node of a Citus cluster has its own log. A client of the coordinator takes the cluster for one database, so a
// call there must either reach the workers or say that it does not. C++ regime.
#pragma once

namespace outbox::log {

// Whether this database is a node of a Citus cluster that has workers.
bool is_in_citus_cluster();

// Whether a client has called the coordinator of such a cluster. A statement that comes through
// run_command_on_all_nodes() or its relatives is meant for one node, and does not count.
bool is_called_for_cluster();

// In that case, warns once per statement that the workers are left out.
void warn_of_other_nodes();

} // namespace outbox::log

// Tells a failover from a standby that was promoted to become a copy, such as a staging server.
#pragma once

namespace outbox::supervisor {

// For the launcher, before it starts a worker. If the server was a standby, this asks the upstream in primary_conninfo
// every second. It marks the server as a copy if that remains another primary of the same system for a minute. With any
// other answer, or none, it returns within seconds. If the launcher is stopped meanwhile, the next one asks again.
void judge_promotion();

} // namespace outbox::supervisor

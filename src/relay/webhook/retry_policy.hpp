// What a response means for its delivery and its endpoint. FailurePolicy decides whose fault an ordinary failure is.
// Plain C++.
//
// Four rules hold whatever the receiver answers:
//   - A delivery is retried for at least the sum of its schedule, unless it has no valid path or no transform can
//     take it.
//   - It dies only if the failure is its own: its status is permanent, or the endpoint has accepted another request.
//     With the default schedule, that is not enough while the endpoint mostly fails.
//   - In an outage it does not move down its schedule.
//   - Except by status 410, one failing delivery never disables the endpoint. That takes an outage: several keys
//     fail, and none succeeds, for the sum of the schedule.
#pragma once

#include "relay/webhook/endpoint.hpp"

#include <span>

namespace outbox::webhook {

// What was to be deleted may already be gone.
bool is_success(const Route &route, const transport::HttpResponse &response);
// Of a DELETE that has succeeded. A wrong path looks like a resource that is already gone.
bool has_found_resource(const transport::HttpResponse &response);
void apply_success(Endpoint &endpoint, WallTime now);
// For each delivery that had failed. Those that first failed since the returned time become due.
std::optional<WallTime> apply_retry_success(Endpoint &endpoint, WallTime now);

// When the policy allows such a request. The endpoint's not_before applies too.
WallTime next_try(const Endpoint &endpoint, Try kind, WallTime now);

// After a transform has skipped an event. Returns whether that has ended the failures, because nothing else is left.
bool apply_skip(Endpoint &endpoint);

// When the worker first loads the endpoint, before apply_state().
void restore_policy(Endpoint &endpoint, const State &state, WallTime now);
// Takes over the stored state, after a start of the worker or a user's change, and brings the policy in line with it.
void apply_state(Endpoint &endpoint, const State &state, WallTime now);

// The endpoint counts as failing, but nothing waits for that, and no delivery uses a retry.
void mark_failing(Endpoint &endpoint, WallTime now);
// Returns whether this failure has disabled the endpoint. The delivery then stays pending.
bool apply_failure(Endpoint &endpoint, Delivery &delivery, const transport::HttpResponse &response, WallTime now);
// The same for a request for a token.
bool apply_token_failure(Endpoint &endpoint, const transport::HttpResponse &response, WallTime now);
// No delivery uses a retry, and the endpoint is never disabled.
void apply_batch_failure(Endpoint &endpoint, std::span<const Position> deliveries,
                         const transport::HttpResponse &response, WallTime now);

// Like apply_failure(). A timeout also pauses the endpoint.
bool apply_transform_failure(Endpoint &endpoint, Delivery &delivery, relay::TransformFailure::Kind kind, WallTime now);
// A call has succeeded, so earlier failures of the transform are no longer in a row.
void apply_transform_success(Endpoint &endpoint, WallTime now);

} // namespace outbox::webhook

#include "pull/source_lease.hpp"

#include "pg/encoding.hpp"
#include "pg/settings.hpp"
#include "pg/typed_query.hpp"
#include "relay/store/parked_table.hpp"
#include "transport/amqp/amqp_url.hpp"
#include "worker/notes.hpp"
#include "worker/worker.hpp"

namespace outbox::pull {

namespace {

using namespace std::chrono_literals;

// Each beat is a write at the source. outbox.claim_lease() waits for two, and a little longer.
constexpr auto beat_interval = 2 * SourceLease::interval;
constexpr auto shutdown_patience = 500ms; // for a claim that is under way, and then for the release
// How long the advisory lock must be free. The holder needs only a round trip to take it again, unless it has to wait
// for a pooler or to reconnect. A puller that has never seen a holder is usually the only one, and should start soon.
constexpr auto free_after_holder = 5s;
constexpr auto free_at_first = 100ms;

// The topics of notes, so that a holder stays one while workers take turns, and after an error.
constexpr const char *generation_note = "generation of the lease";
constexpr const char *lock_note = "may take the lock at";

// The first number spells "obox". A look at pg_locks, unlike an attempt, cannot be in the holder's way.
constexpr const char *try_lock = "SELECT pg_try_advisory_xact_lock(1868722040, $1::oid::int)";
constexpr const char *find_lock = R"sql(
    SELECT FROM pg_locks JOIN pg_database AS d ON d.oid = database
     WHERE datname = current_database() AND locktype = 'advisory' AND (classid, objid, objsubid) = (1868722040, $1::oid, 2))sql";
// Whether the SQL edition has ever granted its lease. The size of a table, unlike its rows, needs no privilege.
constexpr const char *find_lease = "SELECT WHERE pg_relation_size(to_regclass('outbox.sql_edition_lease')) > 0";
// The last statement of a transaction keeps its snapshot until the next one starts. This one takes none.
constexpr const char *drop_snapshot = "SHOW transaction_isolation";

constexpr const char *select_claim = R"sql(
    SELECT answer, generation, left(missing[1], 45), cardinality(missing), source
      FROM outbox.claim_lease($1, $2, nullif($3, '')::jsonb))sql";

// A failover keeps the server's ID. A restored backup or another copy gets a new one, because it may be for staging.
constexpr const char *select_server_and_destinations = R"sql(
    SELECT left(encode(sha256((log_id || restore_mark)::bytea), 'hex'), 16), outbox.destination_addresses($1)::text
      FROM outbox.installation)sql";

// SQL cannot read the setting. "": there is none.
std::string default_broker()
{
    if (*pg::settings::amqp_url() == '\0')
        return {};
    const transport::AmqpUrl url = transport::parse_amqp_url(pg::settings::amqp_url());
    std::string address;
    for (const transport::Endpoint &endpoint : url.endpoints)
        address += endpoint.text() + ',';
    return relay::in_database(address + url.vhost);
}

// The remedies are part of the message, because the statistics show no hint. They have room for 255 bytes.
SourceError refusal(const std::string &server, const std::optional<std::string> &first_missing, int count)
{
    const std::string call = "call outbox.allow_puller('" + server + "') at the source";
    if (!first_missing)
        return SourceError("the former second server had no destination with an address to compare. Staging needs its "
                           "own source. If this server replaces that one, " +
                               call,
                           "With only handlers and consumers, the source cannot tell a replacement from staging.");
    const std::string others = count > 1 ? " and " + std::to_string(count - 1) + " more" : "";
    return SourceError("the source expects " + *first_missing + others +
                           ", with the former address. Correct the destinations, or on staging, the connection. To "
                           "give up what is expected, " +
                           call,
                       "The table outbox.sql_edition_destination at the source has all names.");
}

} // namespace

SourceLease::SourceLease(const relay::LaneIdentity &identity, const Plan &plan, const TableShape &shape,
                         SourceSession::Attend attend)
    : identity_(identity), is_sql_edition_(plan.is_sql_edition), shape_(shape), attend_(std::move(attend)),
      session_(plan.login, [this] { attend_unless_claiming(); }), is_claimed_(may_keep_rows(session_, plan)),
      generation_(worker::notes::find(generation_note).value_or(0))
{
    if (plan.keeps_rows() && !is_claimed_)
        throw cannot_keep_rows();
}

// A shutdown that interrupted a claim could not release the lease.
void SourceLease::attend_unless_claiming()
{
    if (Clock::now() >= claimed_at_ + shutdown_patience)
        attend_();
}

bool SourceLease::hold()
{
    if (is_claimed_ && Clock::now() >= list_at_)
        list_destinations();
    is_held_ ? renew() : try_to_hold();
    return is_held_;
}

void SourceLease::renew()
{
    if (!is_held_ || Clock::now() < renew_at_)
        return;
    is_held_ = false; // after an exception, the session is in the middle of a statement
    if (!is_claimed_)
        session_.exchange({{"ROLLBACK"}}); // alone, or a pooler would not get its connection back
    try_to_hold();
}

void SourceLease::try_to_hold()
{
    is_held_ = is_claimed_ ? claim() : has_stayed_free() && lock();
    renew_at_ = Clock::now() + (is_claimed_ ? beat_interval : interval); // a slow renewal must leave time for the rows
}

void SourceLease::release(std::int64_t seen)
try {
    attend_ = [deadline = Clock::now() + shutdown_patience] {
        if (Clock::now() > deadline)
            throw SourceError("the source did not answer");
    };
    if (std::exchange(is_held_, false) && is_claimed_)
        session_.select("SELECT outbox.release_lease($1, $2)", {generation(), std::to_string(seen)});
} catch (const SourceError &) {
    // The lease expires instead.
}

void SourceLease::list_destinations()
{
    static pg::Query<std::string, pg::Value> select(select_server_and_destinations);
    relay::in_transaction("listing the destinations", [&] {
        relay::require_extension(identity_);
        const auto [server, addresses] = select({default_broker()}).at(0);
        server_ = server;
        if (std::string listed = pg::utf8(addresses.value_or("")); listed != destinations_) {
            destinations_ = std::move(listed);
            are_destinations_sent_ = false;
            renew_at_ = {};
        }
    });
    list_at_ = Clock::now() + beat_interval;
    // A destination that is added later gets none of the pulled events, and the source would then delete them.
    if (destinations_.empty())
        throw SourceError("no relay or webhook would get the pulled events",
                          "Create your destinations. For RabbitMQ, set outbox_relay.amqp_url.");
}

bool SourceLease::claim()
{
    claimed_at_ = Clock::now();
    const auto ask = [&](const std::string &given) {
        return session_.select(select_claim, {server_, generation(), given}).at(0);
    };
    SourceSession::Row row = ask(std::exchange(are_destinations_sent_, true) ? "" : destinations_);
    if (row.front() == "free")
        row = ask(destinations_);
    was_denied_ = row.front() != "granted";
    if (row.front() == "refused")
        throw refusal(server_, row.at(2), std::stoi(row.at(3).value()));
    if (was_denied_)
        return false;
    source_ = row.at(4).value();
    generation_ = std::stoull(row.at(1).value());
    worker::notes::add(generation_note, worker::notes::forever, generation_);
    return true;
}

bool SourceLease::lock()
{
    if (is_sql_edition_ && !session_.select(find_lease).empty())
        throw SourceError("the source has a lease, which only a puller with the purpose \"pull\" can take",
                          "Call outbox.grant_access('ROLE', 'pull') for the puller's role at the source.");
    bool is_granted = false;
    const auto take_result = [&](const SourceSession::Row &row) { is_granted = row.at(0) == "t"; };
    session_.begin({{try_lock, {shape_.oid}, take_result}, {drop_snapshot}});
    if (!is_granted) {
        session_.exchange({{"ROLLBACK"}});
        worker::notes::add_time(lock_note, Clock::time_point::max());
    }
    return is_granted;
}

bool SourceLease::is_locked()
{
    const bool is_found = !session_.select(find_lock, {shape_.oid}).empty();
    if (is_found)
        worker::notes::add_time(lock_note, Clock::time_point::max());
    return is_found;
}

// The note has the time from which this puller may take the lock. It is in the past for the last holder, and the
// highest time while another puller has the lock.
bool SourceLease::has_stayed_free()
{
    const std::optional<Clock::time_point> allowed_at = worker::notes::find_time(lock_note);
    if (allowed_at && *allowed_at <= Clock::now())
        return true;
    if (is_locked())
        return false;
    if (allowed_at) {
        worker::notes::add_time(lock_note, std::min(*allowed_at, Clock::now() + free_after_holder));
        return false;
    }
    const Clock::time_point until = Clock::now() + free_at_first;
    while (Clock::now() < until)
        relay::wait_for_latch(until, relay::Wait::retry);
    worker::notes::add_time(lock_note, until);
    return true;
}

} // namespace outbox::pull

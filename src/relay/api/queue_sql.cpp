// outbox.declare_queue(): the session that calls it connects to the relay's broker itself, as the relay would. Also the
// advice for a relay that lacks a queue.
#include "pg/encoding.hpp"
#include "pg/extension.hpp"
#include "pg/query.hpp"
#include "pg/settings.hpp"
#include "relay/broker/cancel_watch.hpp"
#include "pg/option_sql.hpp"
#include "relay/store/parked_table.hpp"
#include "relay/broker/queue_options.hpp"
#include "relay/broker/relay_broker.hpp"
#include "relay/api/option_advice.hpp"
#include "relay/api/relay_change.hpp"
#include "relay/store/relay_table.hpp"
#include "transport/amqp/amqp_session.hpp"
#include "worker/commit_actions.hpp"

extern "C" {
#include "access/xact.h"
#include "mb/pg_wchar.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
}

OUTBOX_SQL_FUNCTION(outbox_declare_queue)
OUTBOX_SQL_FUNCTION(outbox_unroutable_advice)

namespace outbox::relay {

namespace {

constexpr std::uint16_t access_refused = 403;
constexpr std::uint16_t not_found = 404;
constexpr std::uint16_t precondition_failed = 406;

constexpr const char *exchange_hint = "Check the relay option \"exchange_type\", and that its plugin is enabled on the "
                                      "broker. An existing dead-letter exchange must be a durable fanout exchange.";

std::string precondition_hint(amqp_method_number_t request)
{
    if (request == AMQP_QUEUE_BIND_METHOD)
        return "Tell the relay the type of its exchange, such as \"exchange_type\": \"x-consistent-hash\".";
    if (request == AMQP_EXCHANGE_DECLARE_METHOD)
        return exchange_hint;
    return std::string("If the broker names a limit, raise that. Otherwise the queue exists with other arguments: use "
                       "those, or only bind it with \"declare\": false. ") +
           how_to_change_a_queue;
}

pg::Error refused(const transport::Refused &error)
{
    const std::string words = in_database(error.what());
    switch (error.reply_code()) {
    case access_refused:
        return {words, ERRCODE_INSUFFICIENT_PRIVILEGE,
                "Grant the broker user permissions to configure, write and read these queues and exchanges."};
    case not_found:
        return {words, ERRCODE_UNDEFINED_OBJECT,
                error.request() == AMQP_EXCHANGE_DECLARE_METHOD
                    ? "Declare the exchange, or enable the relay option \"declare\"."
                    : "Let the application declare the queue first, or start the node of the broker that has it."};
    case precondition_failed:
        return {words, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, precondition_hint(error.request())};
    case AMQP_COMMAND_INVALID: // how RabbitMQ 3 refuses an unknown type of exchange
        return {words, ERRCODE_CONNECTION_FAILURE, exchange_hint};
    default:
        return {words, ERRCODE_CONNECTION_FAILURE};
    }
}

// Asks the first of the hosts that answers.
transport::Declarations declare(RelayBroker broker, const transport::Declarations &declarations)
{
    transport::Target &target = broker.target;
    read_credentials(broker.credentials, std::chrono::steady_clock::now() + target.connect_timeout, &target.url);
    const CancelWatch watch;
    std::string problem;
    static std::size_t address = 0; // of a host that has several: another one the next time, if this one fails
    for (transport::Endpoint &endpoint : target.url.endpoints) {
        endpoint.first_address = address;
        try {
            return transport::declare(target, endpoint, declarations);
        } catch (const transport::Refused &error) {
            throw refused(error);
        } catch (const transport::Error &error) {
            problem = error.what();
        }
        pg::call([] { CHECK_FOR_INTERRUPTS(); }); // a cancel comes as an error of the connection
    }
    ++address;
    throw pg::Error(in_database(problem), ERRCODE_CONNECTION_FAILURE);
}

// The new queue may be the one that they wait for.
void retry_unroutable(const std::string &relay)
{
    const std::string is_waiting = " WHERE relay_id = $1::integer AND state = 'parked' AND reason = 'unroutable'";
    const std::string relay_id = std::to_string(find_relay(relay));
    if (XactReadOnly || pg::query("SELECT FROM outbox.parked" + is_waiting + " LIMIT 1", {relay_id}).empty())
        return;
    retry_parked(lock_relay_and_parked(relay), true);
    pg::call([] { announce_relay_change_at_commit(); });
}

// A call that only binds a queue does not know its settings, and keeps what an earlier call has said.
void remember_queue(const std::string &relay, const std::string &queue, const char *watched)
{
    if (XactReadOnly)
        return;
    const auto added =
        pg::query(R"sql(
        INSERT INTO outbox.declared_queue (relay_id, queue, watched)
        SELECT $1::int, $2::text, coalesce($3::text, 'nothing')
         WHERE (SELECT watched = coalesce($3, watched) FROM outbox.declared_queue WHERE relay_id = $1::int AND queue = $2
                 ORDER BY declared_at DESC LIMIT 1) IS NOT TRUE
        RETURNING 1)sql",
                  {std::to_string(find_relay(relay)), queue, watched == nullptr ? pg::Value() : pg::Value(watched)});
    if (!added.empty())
        pg::call([] { announce_relay_change_at_commit(); });
}

std::string declare_queue(const std::string &relay, const std::string &queue, const std::string &options)
{
    require_object(options);
    if (relay == default_relay)
        ensure_default_relay();
    const RelayOptions of_relay = parse_options(load_options(find_relay(relay)));
    const std::vector<Option> given = options_of("SELECT jsonb_strip_nulls($1::jsonb) AS options", options);
    const transport::Declarations wanted = declare_options(pg::utf8(queue), of_relay, given);
    if (of_relay.kind != RelayKind::broker)
        throw OptionError("relay \"" + relay + "\" does not publish to a broker",
                          "Name the relay whose events the queue should receive.");
    warn_of_likely_mistakes(options, of_relay.exchange_type);
    std::optional<RelayBroker> broker = load_broker(of_relay);
    if (broker)
        require_amqp(*broker->protocol, "outbox.declare_queue()");
    if (!broker)
        throw pg::Error("no broker is set", ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
                        "Set outbox_relay.amqp_url and reload, or give the relay a server.");
    broker->target.connection_name = "outbox_relay " + pg::utf8(relay);
    const transport::Declarations declared = declare(std::move(*broker), wanted);
    const auto on_unroutable = of_relay.on_unroutable.value_or(static_cast<OnUnroutable>(pg::settings::on_unroutable));
    for (const QueueNotice &notice : queue_notices(queue, of_relay, given, declared, on_unroutable))
        pg::call([&] {
            ereport(NOTICE, errmsg("%s", notice.message.c_str()), errdetail("%s", notice.detail.c_str()),
                    errhint("%s", notice.hint.c_str()));
        });
    warn_of_split_keys(of_relay);
    const Watched watched = what_to_watch(given, declared);
    remember_queue(relay, queue, watched.queue);
    if (watched.dead_letter_queue != nullptr)
        remember_queue(relay, queue + ".dlq", watched.dead_letter_queue);
    retry_unroutable(relay);
    return json_of(declared);
}

} // namespace

} // namespace outbox::relay

Datum outbox_declare_queue(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    pg::require_arguments(fcinfo, {"relay", "queue", "options"});
    return pg::entry([&] {
        const std::string declared = relay::with_sql_errors([&] {
            return relay::declare_queue(pg::text_argument(fcinfo, 0), pg::text_argument(fcinfo, 1),
                                        pg::jsonb_argument(fcinfo, 2));
        });
        return pg::call([&] {
            const char *text = pg_any_to_server(declared.c_str(), static_cast<int>(declared.size()), PG_UTF8);
            return DirectFunctionCall1(jsonb_in, CStringGetDatum(text));
        });
    });
}

Datum outbox_unroutable_advice(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    return pg::entry([&] {
        const std::string advice = relay::with_sql_errors([&] {
            return relay::unroutable_advice(relay::protocol_named(pg::text_argument(fcinfo, 0)), PG_GETARG_BOOL(1),
                                            pg::text_argument(fcinfo, 2));
        });
        return pg::call([&] { return PointerGetDatum(cstring_to_text(advice.c_str())); });
    });
}

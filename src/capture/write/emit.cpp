// outbox.emit(): an event of the application's own.
//
// An event_id that the caller chose is kept in outbox.emitted. Its primary key is what makes a second emit of it do
// nothing, also when both run at once: the later one waits for the first one's transaction.
//
// Server regime.
#include "capture/write/emit.hpp"

#include "capture/json/json_writer.hpp"
#include "capture/json/jsonb_text.hpp"
#include "capture/schema/registered.hpp"
#include "capture/queue/commit_queue.hpp"
#include "capture/event/emitted_ids.hpp"
#include "capture/event/depth_header.hpp"
#include "capture/event/statement_tags.hpp"
#include "capture/event/trace_headers.hpp"
#include "log/write/append.hpp"
#include "log/header_names.hpp"
#include "pg/compat.hpp"
#include "pg/extension.hpp"
#include "pg/jsonb_size.hpp"
#include "pg/settings.hpp"

#include <charconv>

extern "C" {
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
}

namespace outbox::capture {

namespace {

constexpr std::size_t event_type_limit = 255; // bytes: an AMQP routing key
constexpr int header_name_limit = 128;        // bytes
constexpr const char *large_payload_hint =
    "Emit a reference to the data, or raise this setting and the broker's limit.";

// The arguments' places, in the order of the SQL signature.
enum Argument : int {
    event_type,
    payload,
    entity_type,
    entity_id,
    ordering_key,
    workspace_id,
    project_id,
    initiator_id,
    initiator_type,
    schema_version,
    headers,
    event_id,
};

void refuse_null(FunctionCallInfo fcinfo, Argument argument, const char *name)
{
    if (PG_ARGISNULL(argument))
        ereport(ERROR, errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("%s must not be null", name),
                errhint("Only the arguments after payload can be left out of outbox.emit()."));
}

// The key that orders events is the pair of entity_type and one of these.
void check_entity(const log::NewEvent &event)
{
    if (event.entity_type == nullptr && (event.entity_id != nullptr || event.ordering_key != nullptr))
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("%s needs an entity_type", event.entity_id != nullptr ? "entity_id" : "ordering_key"),
                errdetail("Events are kept in order per entity_type and entity_id (or ordering_key)."),
                errhint("Give entity_type too."));
}

void check_payload(const text *json)
{
    const std::size_t size = VARSIZE_ANY_EXHDR(json);
    const std::size_t limit = pg::settings::kilobytes(pg::settings::max_message_size);
    if (size > limit)
        ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
                errmsg("payload of %zu bytes exceeds outbox_relay.max_message_size (%zu bytes)", size, limit),
                errhint("%s", large_payload_hint));
}

// Only the two ends are examined. Parsing the text could exceed the stack depth, and fail a call that is valid.
bool looks_like_json_object(std::string_view text)
{
    constexpr std::string_view spaces = " \t\r\n";
    const auto take = [&](char expected) {
        text.remove_prefix(std::min(text.find_first_not_of(spaces), text.size()));
        const bool is_next = text.starts_with(expected);
        text.remove_prefix(is_next ? 1 : 0);
        return is_next;
    };
    text = text.substr(0, text.find_last_not_of(spaces) + 1);
    if (!text.ends_with('}') && !text.ends_with(']'))
        return false;
    take('[');
    return take('{') && (take('"') || take('}'));
}

// A driver such as postgres.js encodes a jsonb parameter itself, also one that is JSON already. A transaction gets one
// warning, or a bulk of events would flood the log.
void warn_of_encoded_payload(const text *type, Jsonb *json)
{
    static LocalTransactionId warned_in = InvalidLocalTransactionId;
    JsonbValue value;
    if (!JsonbExtractScalar(&json->root, &value) || value.type != jbvString ||
        !looks_like_json_object({value.val.string.val, static_cast<std::size_t>(value.val.string.len)}) ||
        warned_in == pg::compat::my_local_transaction_id())
        return;
    warned_in = pg::compat::my_local_transaction_id();
    ereport(WARNING, errmsg("payload of event \"%s\" is a string that contains JSON", text_to_cstring(type)),
            errdetail("Consumers will get a string, not an object."),
            errhint("The driver may have encoded it again. Pass the object itself, or cast the parameter with "
                    "::text::jsonb."));
}

// A number travels as a 64-bit integer or as a double.
bool arrives_unchanged(Numeric number)
{
    const std::string_view digits = DatumGetCString(DirectFunctionCall1(numeric_out, NumericGetDatum(number)));
    std::int64_t whole = 0;
    if (const auto [end, error] = std::from_chars(digits.begin(), digits.end(), whole);
        error == std::errc{} && end == digits.end())
        return true;
    double real = 0;
    if (std::from_chars(digits.begin(), digits.end(), real).ec != std::errc{})
        return false;
    char shortest[32] = {};
    std::to_chars(shortest, std::end(shortest) - 1, real, std::chars_format::scientific);
    const Datum arrived =
        DirectFunctionCall3(numeric_in, CStringGetDatum(shortest), ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1));
    return DatumGetBool(DirectFunctionCall2(numeric_eq, NumericGetDatum(number), arrived));
}

void check_header(const JsonbValue &name, const JsonbValue &value)
{
    const char *hint = "Headers are an object of strings, numbers and booleans, such as {\"tenant\": \"blue\"}.";
    if (name.val.string.len == 0 || name.val.string.len > header_name_limit)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("a header's name must have 1 to 128 bytes"),
                errdetail("The name \"%.*s\" has %d.", name.val.string.len, name.val.string.val, name.val.string.len),
                errhint("%s", hint));
    if (value.type != jbvString && value.type != jbvNumeric && value.type != jbvBool)
        ereport(
            ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
            errmsg("header \"%.*s\" must be a string, a number or a boolean", name.val.string.len, name.val.string.val),
            errhint("%s", hint));
    if (value.type == jbvNumeric && !arrives_unchanged(value.val.numeric))
        ereport(ERROR, errcode(ERRCODE_NUMERIC_VALUE_OUT_OF_RANGE),
                errmsg("number in header \"%.*s\" fits neither bigint nor double precision", name.val.string.len,
                       name.val.string.val),
                errhint("Pass it as a string, or round it to 15 significant digits."));
}

constexpr Size max_headers_size = 4096;

// A larger payload is measured before it is printed. The text of a smaller one is at most a few megabytes.
constexpr Size harmless_jsonb_size = 1024;

text *json_text(Jsonb *json)
{
    const std::size_t limit = pg::settings::kilobytes(pg::settings::max_message_size);
    if (VARSIZE(json) > harmless_jsonb_size && pg::least_text_size(json, limit) > limit)
        ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
                errmsg("payload exceeds outbox_relay.max_message_size (%zu bytes)", limit),
                errhint("%s", large_payload_hint));
    StringInfoData out;
    start_text(&out, VARSIZE(json));
    write_jsonb(&out, json);
    return finish_text(&out);
}

} // namespace

log::NewEvent event_of_arguments(FunctionCallInfo fcinfo, int first)
{
    const auto text_argument = [&](Argument argument) {
        return PG_ARGISNULL(first + argument) ? nullptr : PG_GETARG_TEXT_PP(first + argument);
    };
    log::NewEvent event{};
    event.event_type = text_argument(event_type);
    event.entity_type = text_argument(entity_type);
    event.entity_id = text_argument(entity_id);
    event.ordering_key = text_argument(ordering_key);
    Jsonb *json = PG_GETARG_JSONB_P(first + payload);
    event.payload = json_text(json);
    event.workspace_id = text_argument(workspace_id);
    event.project_id = text_argument(project_id);
    event.initiator_id = text_argument(initiator_id);
    event.initiator_type = text_argument(initiator_type);
    event.schema_version = text_argument(schema_version);
    add_tagged_initiator(&event);

    check_payload(event.payload);
    check_entity(event);
    warn_of_encoded_payload(event.event_type, json);
    apply_registered_schema(&event);
    event.headers = PG_ARGISNULL(first + headers) ? nullptr : take_headers(PG_GETARG_JSONB_P(first + headers));
    return event;
}

void check_event_type(const text *type)
{
    const std::size_t size = VARSIZE_ANY_EXHDR(type);
    if (size == 0 || size > event_type_limit)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("event_type must have 1 to 255 bytes"),
                errdetail("It has %zu.", size), errhint("Use a shorter event type: it is the default routing key."));
}

// Without those that messages have of their own.
Jsonb *take_headers(Jsonb *given)
{
    if (!JB_ROOT_IS_OBJECT(given))
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("headers must be a JSON object"),
                errhint("Leave headers out, or give an object such as {\"tenant\": \"blue\"}."));
    pg::compat::JsonbState state{};
    pushJsonbValue(&state, WJB_BEGIN_OBJECT, nullptr);
    JsonbValue name;
    JsonbValue value;
    JsonbIterator *iterator = JsonbIteratorInit(&given->root);
    (void)JsonbIteratorNext(&iterator, &name, false);
    while (JsonbIteratorNext(&iterator, &name, true) == WJB_KEY) {
        (void)JsonbIteratorNext(&iterator, &value, true);
        const std::string_view key(name.val.string.val, name.val.string.len);
        if (log::is_own_header(key) || log::is_broker_header(key))
            continue;
        check_header(name, value);
        pushJsonbValue(&state, WJB_KEY, &name);
        pushJsonbValue(&state, WJB_VALUE, &value);
    }
    Jsonb *headers = pg::compat::finish_jsonb_object(&state);
    if (VARSIZE(headers) > max_headers_size)
        ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
                errmsg("headers of %u bytes are too large", static_cast<unsigned>(VARSIZE(headers))),
                errdetail("They must fit into one frame of the broker; %u bytes are allowed.",
                          static_cast<unsigned>(max_headers_size)),
                errhint("Put large values into the payload."));
    return headers;
}

const pg_uuid_t *emit_event(log::NewEvent event, GivenId given_id)
{
    check_event_type(event.event_type);
    event.headers = with_depth_header(with_trace_headers(event.headers));
    const bool has_trusted_id = event.event_id != nullptr && given_id == GivenId::trust;
    if (event.event_id != nullptr && !has_trusted_id) {
        event.id = log::take_id();
        if (!claim_event_id(event.event_id, event.id))
            return event.event_id;
    }
    auto *written = static_cast<pg_uuid_t *>(palloc(sizeof(pg_uuid_t)));
    if (has_pending_events()) {
        *written = log::event_id_of(event, log::take_id());
        event.event_id = written;
        queue_event({.event = event, .has_trusted_id = has_trusted_id});
    } else {
        log::append(event, written);
    }
    return written;
}

} // namespace outbox::capture

OUTBOX_SQL_FUNCTION(outbox_emit)

Datum outbox_emit(PG_FUNCTION_ARGS)
{
    using namespace outbox;

    pg::require_preload();
    capture::refuse_null(fcinfo, capture::event_type, "event_type");
    capture::refuse_null(fcinfo, capture::payload, "payload");
    log::NewEvent event = capture::event_of_arguments(fcinfo, 0);
    event.event_id = PG_ARGISNULL(capture::event_id) ? nullptr : PG_GETARG_UUID_P(capture::event_id);
    PG_RETURN_UUID_P(capture::emit_event(event));
}

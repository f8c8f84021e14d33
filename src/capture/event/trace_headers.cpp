#include "capture/event/trace_headers.hpp"

#include "capture/json/jsonb_build.hpp"
#include "capture/event/statement_tags.hpp"
#include "capture/event/trace_context.hpp"
#include "pg/compat.hpp"
#include "pg/settings.hpp"

extern "C" {
#include "utils/fmgrprotos.h"
#include "utils/memutils.h"
}

namespace outbox::capture {

namespace settings = pg::settings;

namespace {

// What the settings or tags said when the headers were last made. Most transactions write several events.
struct Made {
    char *traceparent;
    char *tracestate;
    Jsonb *headers; // null: the settings are no trace
};
Made made;

Jsonb *build(const char *traceparent, const char *tracestate)
{
    pg::compat::JsonbState state{};
    pushJsonbValue(&state, WJB_BEGIN_OBJECT, nullptr);
    push_string(&state, WJB_KEY, "traceparent");
    push_string(&state, WJB_VALUE, traceparent);
    const Tracestate kept = is_tracestate(tracestate) ? truncated_tracestate(tracestate) : Tracestate{};
    if (kept[0] != '\0') {
        push_string(&state, WJB_KEY, "tracestate");
        push_string(&state, WJB_VALUE, kept.data());
    }
    return pg::compat::finish_jsonb_object(&state);
}

void forget_made()
{
    const Made old = made;
    made = {};
    for (void *memory :
         {static_cast<void *>(old.traceparent), static_cast<void *>(old.tracestate), static_cast<void *>(old.headers)})
        if (memory != nullptr)
            pfree(memory);
}

// The texts last: with them it is up to date.
void make(const char *traceparent, const char *tracestate)
{
    forget_made();
    if (is_traceparent(traceparent)) {
        Jsonb *headers = build(traceparent, tracestate);
        made.headers = static_cast<Jsonb *>(MemoryContextAlloc(TopMemoryContext, VARSIZE(headers)));
        std::memcpy(made.headers, headers, VARSIZE(headers));
    }
    made.traceparent = MemoryContextStrdup(TopMemoryContext, traceparent);
    made.tracestate = MemoryContextStrdup(TopMemoryContext, tracestate);
}

bool is_up_to_date(const char *traceparent, const char *tracestate)
{
    return made.traceparent != nullptr && made.tracestate != nullptr &&
           std::strcmp(made.traceparent, traceparent) == 0 && std::strcmp(made.tracestate, tracestate) == 0;
}

Jsonb *headers_of_trace(const char *traceparent, const char *tracestate)
{
    if (!is_up_to_date(traceparent, tracestate))
        make(traceparent, tracestate);
    return made.headers;
}

bool names_trace(Jsonb *headers)
{
    constexpr char name[] = "traceparent";
    JsonbValue value;
    return getKeyJsonValueFromContainer(&headers->root, name, sizeof(name) - 1, &value) != nullptr;
}

} // namespace

Jsonb *trace_headers()
{
    if (unlikely(settings::traceparent[0] != '\0'))
        return headers_of_trace(settings::traceparent, settings::tracestate);
    if (!reads_tags())
        return nullptr;
    const TaggedTrace &trace = tagged_trace();
    return headers_of_trace(trace.parent.data(), trace.state.data());
}

Jsonb *with_trace_headers(Jsonb *given)
{
    Jsonb *trace = trace_headers();
    if (trace == nullptr || given == nullptr)
        return trace != nullptr ? trace : given;
    if (names_trace(given))
        return given;
    return DatumGetJsonbP(DirectFunctionCall2(jsonb_concat, JsonbPGetDatum(trace), JsonbPGetDatum(given)));
}

} // namespace outbox::capture

#include "relay/handler/transform_bodies.hpp"

#include "log/utf8.hpp"
#include "pg/array.hpp"
#include "pg/jsonb_size.hpp"
#include "relay/message/transform.hpp"

extern "C" {
#include "access/detoast.h"
#include "catalog/pg_type_d.h"
#include "utils/builtins.h"
}

namespace outbox::relay {

namespace {

void require_room(std::size_t size, std::size_t room)
{
    if (size > room)
        ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
                errmsg("the result is larger than %zu bytes", max_transform_bytes),
                errhint("Return less data for one event."));
}

const char *text_of_jsonb(Datum datum, std::size_t room)
{
    require_room(toast_raw_datum_size(datum) / pg::densest_text, room + VARHDRSZ);
    Jsonb *json = DatumGetJsonbP(datum);
    const std::size_t size = pg::least_text_size(json, room);
    require_room(size, room);
    return JsonbToCString(nullptr, &json->root, static_cast<int>(size));
}

const char *text_of(Datum datum, Oid type, std::size_t room)
{
    if (type == JSONBOID)
        return text_of_jsonb(datum, room);
    require_room(toast_raw_datum_size(datum) - VARHDRSZ, room);
    return TextDatumGetCString(datum);
}

struct Receiver {
    DestReceiver callbacks;
    MemoryContext memory;
    pg::Vector<std::string_view> bodies;
    std::size_t rows;
    std::size_t room;
};

bool receive(TupleTableSlot *row, DestReceiver *self)
{
    auto *receiver = reinterpret_cast<Receiver *>(self);
    if (++receiver->rows > max_transform_results)
        ereport(ERROR, errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
                errmsg("the set has more than %zu rows", max_transform_results),
                errhint("Return fewer rows for one event."));
    bool is_null = false;
    const Datum result = slot_getattr(row, 1, &is_null);
    if (is_null)
        return true;
    MemoryContext executor = MemoryContextSwitchTo(receiver->memory);
    const std::string_view body =
        log::to_utf8(text_of(result, TupleDescAttr(row->tts_tupleDescriptor, 0)->atttypid, receiver->room));
    require_room(body.size(), receiver->room);
    receiver->room -= body.size();
    receiver->bodies.push_back(body);
    MemoryContextSwitchTo(executor);
    return true;
}

} // namespace

std::span<std::string_view> execute_for_bodies(SPIPlanPtr plan, ParamListInfo arguments)
{
    // SPI takes DestNone to mean that the query's result is unwanted.
    Receiver receiver{.callbacks = *None_Receiver, .memory = CurrentMemoryContext, .room = max_transform_bytes};
    receiver.callbacks.receiveSlot = receive;
    receiver.callbacks.mydest = DestTuplestore;
    const SPIExecuteOptions options{.params = arguments, .read_only = true, .dest = &receiver.callbacks};
    if (const int status = SPI_execute_plan_extended(plan, &options); status != SPI_OK_SELECT)
        elog(ERROR, "could not call a transform: %s", SPI_result_code_string(status));
    return {receiver.bodies.begin(), receiver.bodies.end()};
}

} // namespace outbox::relay

#include "log/read/key_stream.hpp"

extern "C" {
#include "access/detoast.h"
#include "common/hashfn.h"
#include "utils/xid8.h"
}

namespace outbox::log {

namespace {

enum KeyColumn : std::uint8_t { xid_column, entity_type_column, entity_id_column, ordering_key_column, payload_column };

struct KeyReceiver {
    DestReceiver base; // first, because the server casts
    const bool *is_enough;
    ShowKey show;
    void *context;
};

std::optional<std::uint64_t> hash_of_column(const TupleTableSlot &row, KeyColumn column, std::uint64_t seed)
{
    if (row.tts_isnull[column])
        return std::nullopt;
    text *value = DatumGetTextPP(row.tts_values[column]);
    const std::uint64_t hash = hash_bytes_extended(reinterpret_cast<const unsigned char *>(VARDATA_ANY(value)),
                                                   static_cast<int>(VARSIZE_ANY_EXHDR(value)), seed);
    if (PointerGetDatum(value) != row.tts_values[column])
        pfree(value);
    return hash;
}

bool receive_key(TupleTableSlot *row, DestReceiver *self)
{
    const auto *receiver = reinterpret_cast<KeyReceiver *>(self);
    slot_getallattrs(row);
    EventKey event{.xid = U64FromFullTransactionId(DatumGetFullTransactionId(row->tts_values[xid_column])),
                   .entity_type = hash_of_column(*row, entity_type_column, 0),
                   .bytes = toast_raw_datum_size(row->tts_values[payload_column])};
    // As for ordering_key_of(), a key without a type has the empty one.
    static const std::uint64_t empty_type = hash_bytes_extended(reinterpret_cast<const unsigned char *>(""), 0, 0);
    event.key = hash_of_column(*row, row->tts_isnull[ordering_key_column] ? entity_id_column : ordering_key_column,
                               event.entity_type.value_or(empty_type));
    return receiver->show(receiver->context, event) && !*receiver->is_enough;
}

} // namespace

void stream_keys(SPIPlanPtr plan, ParamListInfo parameters, const bool *is_enough, ShowKey show, void *context)
{
    KeyReceiver receiver{.base = {.receiveSlot = receive_key,
                                  .rStartup = [](DestReceiver *, int, TupleDesc) {},
                                  .rShutdown = [](DestReceiver *) {},
                                  .rDestroy = [](DestReceiver *) {},
                                  .mydest = DestNone},
                         .is_enough = is_enough,
                         .show = show,
                         .context = context};
    const SPIExecuteOptions options{.params = parameters, .read_only = true, .dest = &receiver.base};
    if (const int code = SPI_execute_plan_extended(plan, &options); code < 0)
        elog(ERROR, "SPI_execute_plan_extended failed: %s", SPI_result_code_string(code));
}

} // namespace outbox::log

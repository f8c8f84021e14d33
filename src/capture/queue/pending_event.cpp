// A record is the struct itself, followed by the target of each pointer that is not null.
#include "capture/queue/pending_event.hpp"

namespace outbox::capture {

namespace {

// Calls visit(pointer, size_of) for each of them. size_of takes the address of the target.
template <typename F>
void for_each_pointer(PendingEvent *pending, F &&visit)
{
    const auto varlena_size = [](const void *value) -> Size { return VARSIZE_ANY(value); };
    log::NewEvent &event = pending->event;
    for (text **field :
         {&event.event_type, &event.entity_type, &event.entity_id, &event.ordering_key, &event.payload,
          &event.workspace_id, &event.project_id, &event.initiator_id, &event.initiator_type, &event.schema_version})
        visit(*field, varlena_size);
    visit(event.headers, varlena_size);
    visit(event.event_id, [](const void *) { return sizeof(pg_uuid_t); });
    for (HeapTuple *row : {&pending->old_row, &pending->new_row}) {
        visit(*row, [](const void *) { return sizeof(HeapTupleData); });
        if (*row != nullptr)
            visit((*row)->t_data, [&](const void *) -> Size { return (*row)->t_len; });
    }
}

} // namespace

void encode_event(StringInfo record, const PendingEvent &pending)
{
    const auto append = [&](const void *bytes, Size size) {
        appendBinaryStringInfo(record, static_cast<const char *>(bytes), static_cast<int>(size));
        appendStringInfoSpaces(record, static_cast<int>(MAXALIGN(size) - size));
    };
    PendingEvent header = pending;
    append(&header, sizeof(header));
    for_each_pointer(&header, [&](const void *pointer, auto size_of) {
        if (pointer != nullptr)
            append(pointer, size_of(pointer));
    });
}

PendingEvent decode_event(char *record)
{
    char *next = record;
    PendingEvent pending = *reinterpret_cast<PendingEvent *>(next);
    next += MAXALIGN(sizeof(pending));
    for_each_pointer(&pending, [&]<typename T>(T *&pointer, auto size_of) {
        if (pointer == nullptr)
            return;
        pointer = reinterpret_cast<T *>(next);
        next += MAXALIGN(size_of(next));
    });
    return pending;
}

} // namespace outbox::capture

#include "capture/write/partial_truncation.hpp"

#include "log/as_owner.hpp"
#include "log/header_names.hpp"
#include "pg/pending_update.hpp"
#include "pg/text_view.hpp"
#include "pg/typed_query.hpp"
#include "capture/event/own_header.hpp"

namespace outbox::capture {

namespace {

// C++ regime.
bool is_partial_for_a_mirror(Oid table, const log::NewEvent &event)
{
    static pg::Query<> select("SELECT WHERE outbox.is_partial_truncation($1, $2, $3, $4)");
    const std::string_view initiator_type =
        event.initiator_type != nullptr ? pg::view_of(event.initiator_type) : log::default_initiator_type;
    bool is_partial = false;
    log::as_owner([&] {
        // A TRUNCATE does not wait for the update. A catalog without the function has no mirrors.
        if (pg::call([] { return pg::is_update_pending(); }) &&
            pg::select_value<bool>("SELECT to_regproc('outbox.is_partial_truncation') IS NULL"))
            return;
        is_partial =
            !select({table, pg::view_of(event.event_type), pg::view_of(event.entity_type), initiator_type}).empty();
    });
    return is_partial;
}

} // namespace

void mark_if_partial(Oid truncated_table, log::NewEvent *event)
{
    if (pg::entry([&] { return is_partial_for_a_mirror(truncated_table, *event); }))
        event->headers = with_own_header(event->headers, log::partial_header, "true");
}

} // namespace outbox::capture

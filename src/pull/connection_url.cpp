// The URL of a pull's source in the configuration, as libpq's parameters.
#include "base/json_text.hpp"
#include "pg/encoding.hpp"
#include "pg/modules.hpp"
#include "pg/query.hpp"
#include "relay/store/parked_table.hpp"
#include "transport/postgres/sql_connection.hpp"

OUTBOX_SQL_FUNCTION(outbox_parse_connection_url)

namespace outbox::pull {

namespace {

// Returns a JSON object in the database's encoding, or nothing if the URL is invalid.
std::optional<std::string> parameters_of_url(const std::string &url)
{
    if (!url.starts_with("postgres://") && !url.starts_with("postgresql://"))
        return {};
    const auto parameters = reinterpret_cast<transport::Libpq::Entry>(pg::load_module("libpq"))()->parse(url);
    if (!parameters)
        return {};
    std::string members;
    for (const auto &[keyword, value] : *parameters) {
        // A password with a bare "@" or "/" spills into these, which errors quote and every role may read.
        if ((keyword == "host" || keyword == "port" || keyword == "dbname") && value.find('@') != std::string::npos)
            return {};
        // The server's error for a byte that it cannot convert would quote that byte.
        if (pg::utf8(relay::in_database(value)) != value)
            return {};
        relay::append_json_member(members, keyword, value);
    }
    return relay::in_database("{" + members.erase(0, 1) + "}");
}

} // namespace

} // namespace outbox::pull

Datum outbox_parse_connection_url(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    return pg::entry([&] {
        const auto parameters = pull::parameters_of_url(pg::utf8(pg::text_argument(fcinfo, 0)));
        fcinfo->isnull = !parameters;
        return parameters ? pg::jsonb_result(*parameters) : Datum{};
    });
}

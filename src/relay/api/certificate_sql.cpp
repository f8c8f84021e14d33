// Tells outbox.certificate_problems() which client certificates are due for renewal.
#include "base/file_kind.hpp"
#include "pg/extension.hpp"
#include "pg/query.hpp"
#include "relay/broker/relay_broker.hpp"
#include "transport/pem.hpp"

#include <fstream>

extern "C" {
#include "utils/timestamp.h"
}

OUTBOX_SQL_FUNCTION(outbox_imminent_expiry)

namespace outbox::relay {

namespace {

constexpr std::chrono::seconds time_to_renew = std::chrono::days(14);

// The first 64 kB. Empty if the file cannot be read.
std::string start_of_file(const std::string &path)
{
    if (transport::reading_may_hang(path))
        return "";
    std::ifstream file(path, std::ios::binary);
    std::string text(65'536, '\0');
    file.read(text.data(), std::ssize(text));
    text.resize(static_cast<std::size_t>(file.gcount()));
    return text;
}

// What the next connection would show. Empty if it has none, or if the configuration is invalid, which lanes report.
std::string broker_certificate(const std::string &server)
try {
    RelayOptions options;
    options.server = server;
    const std::optional<RelayBroker> broker = load_broker(options);
    return broker && broker->target.url.tls ? start_of_file(broker->target.tls.cert_file) : "";
} catch (const std::invalid_argument &) {
    return "";
}

// Tools renew a short-lived file when about a third of its lifetime is left, and until then it is no problem.
std::optional<pg_time_t> imminent_expiry(bool is_broker, const std::string &source)
{
    const std::string chain = is_broker ? broker_certificate(source) : source;
    const auto notice = is_broker ? std::min(time_to_renew, transport::lifetime_of(chain) / 4) : time_to_renew;
    const auto expiry = transport::expiry_of(chain);
    if (expiry > std::chrono::floor<std::chrono::seconds>(std::chrono::system_clock::now()) + notice)
        return std::nullopt;
    return expiry.time_since_epoch().count();
}

} // namespace

} // namespace outbox::relay

Datum outbox_imminent_expiry(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    pg::require_preload();
    const auto expiry =
        pg::entry([&] { return relay::imminent_expiry(PG_GETARG_BOOL(0), pg::text_argument(fcinfo, 1)); });
    if (!expiry)
        PG_RETURN_NULL();
    PG_RETURN_TIMESTAMPTZ(time_t_to_timestamptz(*expiry));
}

// The broker's URL and the salt of masks are secrets, and a setting's value has many readers: SHOW, pg_settings (its
// reset_val bypasses show hooks), and the server's log when a reload changes it. So the value the server keeps is
// always the constant `hidden`; the real one travels in the check hook's `extra`, which only the assign hook sees. As
// the constant never changes, a reload that changes the secret logs nothing either.
#include "pg/settings.hpp"

#include "pg/compat.hpp"

#include <climits>

extern "C" {
#include "access/parallel.h"
#include "datatype/timestamp.h"
#include "tcop/pquery.h"
#include "utils/guc.h"
#include "utils/varlena.h"
}

namespace outbox::pg::settings {

char *traceparent;
char *tracestate;
char *databases;
char *webhook_allowed_networks;
char *webhook_ca_file;
int heartbeat;
int connect_timeout;
char *credentials_file;
char *credentials_command;
char *tls_ca_file;
char *tls_cert_file;
char *tls_key_file;
int tls_verify;
int confirm_timeout;
int stop_timeout;
int worker_memory_limit;
bool hold_scheduled;
bool pause_restored;
int claim_timeout;
int crash_limit;
int max_in_flight;
int max_in_flight_size;
int max_claims;
int max_claims_size;
int batch_size;
int batch_bytes;
int max_message_size;
int max_event_size;
int poll_interval_min;
int poll_interval_max;
int progress_interval;
int max_attempts;
int max_parked;
int unroutable_ttl;
int ordering;
int on_unroutable;
int on_dead;
int log_format;
int retention;
int retention_size;
int dead_retention;
int archive_timeout;
int clock_offset;

namespace {

// Their values are those of relay/message/policies.hpp.
const config_enum_entry orderings[] = {{"strict", 0, false}, {"pipelined", 1, false}, {nullptr, 0, false}};
const config_enum_entry unroutable_choices[] = {{"park", 0, false}, {"discard", 1, false}, {nullptr, 0, false}};
const config_enum_entry dead_choices[] = {{"release", 0, false}, {"block", 1, false}, {nullptr, 0, false}};

// Its values are those of relay::LogFormat.
const config_enum_entry log_formats[] = {{"text", 0, false}, {"json", 1, false}, {nullptr, 0, false}};

// Its values are those of transport::Tls::Verify.
const config_enum_entry tls_verifications[] = {
    {"full", 0, false}, {"ca", 1, false}, {"off", 2, false}, {nullptr, 0, false}};

constexpr char hidden[] = "(hidden)";

// The server's variables: always `hidden`.
char *shown_amqp_url;
char *shown_mask_salt;
char *shown_webhook_proxy;
const char *real_amqp_url = "";
const char *real_mask_salt = "";
const char *real_webhook_proxy = "";
bool was_amqp_url_given;
int given_max_lanes;
char *given_max_retained;
char *given_dead_retention;
FormCheck is_network_list;
UrlCheck find_url_problem;
FormCheck has_traceparent_form;
FormCheck has_tracestate_form;

char *copy_for_guc(const char *value)
{
    const std::size_t size = std::strlen(value) + 1;
    auto *copy = static_cast<char *>(compat::guc_allocate(size));
    if (copy != nullptr)
        std::memcpy(copy, value, size);
    return copy;
}

// The constant comes back where the server copies settings from one process to another.
const char *given_secret(const char *new_value)
{
    return std::strcmp(new_value, hidden) == 0 ? "" : new_value;
}

// Moves the secret into `extra`, and the constant into its place.
bool hide(const char *secret, char **new_value, void **extra)
{
    char *kept = copy_for_guc(secret);
    char *shown = copy_for_guc(hidden);
    if (kept == nullptr || shown == nullptr) {
        compat::guc_release(kept);
        compat::guc_release(shown);
        return false;
    }
    *extra = kept;
    compat::guc_release(*new_value);
    *new_value = shown;
    return true;
}

bool check_amqp_url(char **new_value, void **extra, GucSource)
{
    const char *url = given_secret(*new_value);
    const char *problem = nullptr;
    const char *hint = nullptr;
    was_amqp_url_given |= *url != '\0';
    if (*url != '\0' && find_url_problem(url, &problem, &hint)) {
        // Without a message of ours the server would print the value, password and all.
        GUC_check_errmsg("invalid value for parameter \"outbox_relay.amqp_url\": %s", problem);
        if (hint != nullptr)
            GUC_check_errhint("%s", hint);
        return false;
    }

    return hide(url, new_value, extra);
}

bool check_mask_salt(char **new_value, void **extra, GucSource)
{
    return hide(given_secret(*new_value), new_value, extra);
}

void assign_amqp_url(const char *, void *extra)
{
    real_amqp_url = static_cast<const char *>(extra);
}

void assign_mask_salt(const char *, void *extra)
{
    real_mask_salt = static_cast<const char *>(extra);
}

// A value of another form is taken all the same: whatever sets it, the transaction's work is worth more. Events leave
// it out, and who sets it by hand is told so.
void tell_of_form(const char *name, const char *value, FormCheck has_form, GucSource source)
{
    if (source == PGC_S_SESSION && !InitializingParallelWorker && *value != '\0' && !has_form(value))
        ereport(NOTICE, errmsg("\"%s\" is not a valid W3C %s and is ignored", name, std::strchr(name, '.') + 1));
}

bool check_traceparent(char **new_value, void **, GucSource source)
{
    tell_of_form("outbox_relay.traceparent", *new_value, has_traceparent_form, source);
    return true;
}

bool check_tracestate(char **new_value, void **, GucSource source)
{
    tell_of_form("outbox_relay.tracestate", *new_value, has_tracestate_form, source);
    return true;
}

bool check_databases(char **new_value, void **, GucSource)
{
    List *names = NIL;
    if (SplitIdentifierString(pstrdup(*new_value), ',', &names))
        return true;
    GUC_check_errdetail("List syntax is invalid.");
    GUC_check_errhint(
        "Separate database names with commas, and double-quote names with uppercase or special characters.");
    return false;
}

void define_int(const char *name, const char *description, int *variable, int default_value, int min, int max,
                int flags)
{
    DefineCustomIntVariable(name, description, nullptr, variable, default_value, min, max, PGC_SIGHUP, flags, nullptr,
                            nullptr, nullptr);
}

void define_choice(const char *name, const char *description, int *variable, const config_enum_entry *choices)
{
    DefineCustomEnumVariable(name, description, nullptr, variable, 0, choices, PGC_SIGHUP, 0, nullptr, nullptr,
                             nullptr);
}

// What only an administrator may see: a command may be telling.
void define_path(const char *name, const char *description, const char *more, char **variable)
{
    DefineCustomStringVariable(name, description, more, variable, "", PGC_SIGHUP, GUC_SUPERUSER_ONLY, nullptr, nullptr,
                               nullptr);
}

void define_broker_settings()
{
    define_path("outbox_relay.credentials_file", "Sets the file that contains the broker user name and password.",
                "Overrides the credentials in outbox_relay.amqp_url.", &credentials_file);
    define_path("outbox_relay.credentials_command",
                "Sets the shell command that prints the broker user name and password.",
                "Overrides the credentials in outbox_relay.amqp_url.", &credentials_command);
    define_path("outbox_relay.tls_ca_file", "Sets the CA file used to verify the broker certificate.",
                "An empty string uses the system's certificate authorities.", &tls_ca_file);
    define_path("outbox_relay.tls_cert_file", "Sets the client certificate file for broker connections.",
                "An empty string sends no client certificate.", &tls_cert_file);
    define_path("outbox_relay.tls_key_file", "Sets the private key file for the client certificate.",
                "An empty string reads the key from outbox_relay.tls_cert_file.", &tls_key_file);
    define_choice("outbox_relay.tls_verify", "Sets the verification level for the broker certificate.", &tls_verify,
                  tls_verifications);
}

bool check_networks(char **new_value, void **, GucSource)
{
    if (is_network_list(*new_value))
        return true;
    GUC_check_errhint("Use networks or host names separated by commas, such as 10.1.0.0/16, hooks.internal.");
    return false;
}

void define_webhook_settings()
{
    DefineCustomStringVariable("outbox_relay.webhook_allowed_networks",
                               "Sets the private networks and hosts that webhooks may reach.", nullptr,
                               &webhook_allowed_networks, "", PGC_SIGHUP, 0, check_networks, nullptr, nullptr);
    DefineCustomStringVariable(
        "outbox_relay.webhook_proxy", "Sets the URL of the proxy for webhooks.", "The value is never shown.",
        &shown_webhook_proxy, "", PGC_SIGHUP, GUC_SUPERUSER_ONLY,
        [](char **value, void **extra, GucSource) { return hide(given_secret(*value), value, extra); },
        [](const char *, void *extra) { real_webhook_proxy = static_cast<const char *>(extra); }, nullptr);
    define_path("outbox_relay.webhook_ca_file", "Sets the CA file used to verify webhook endpoints.",
                "An empty string uses the system's certificate authorities.", &webhook_ca_file);
}

void define_limits()
{
    define_int("outbox_relay.max_in_flight", "Sets the maximum number of unconfirmed messages per lane.",
               &max_in_flight, 4096, 1, 65535, 0);
    define_int("outbox_relay.max_in_flight_size", "Sets the maximum total size of unconfirmed messages per lane.",
               &max_in_flight_size, 16 * 1024, 64, INT_MAX, GUC_UNIT_KB);
    define_int("outbox_relay.max_claims", "Sets the maximum number of unsettled events a lane holds in memory.",
               &max_claims, 20000, 1, 1000000, 0);
    define_int("outbox_relay.max_claims_size",
               "Sets the maximum total size of unsettled events a lane holds in memory.", &max_claims_size, 64 * 1024,
               64, INT_MAX, GUC_UNIT_KB);
    define_int("outbox_relay.batch_size", "Sets the maximum number of events per read from the log.", &batch_size, 1000,
               1, 100000, 0);
    define_int("outbox_relay.batch_bytes", "Sets the maximum total payload size per read from the log.", &batch_bytes,
               4 * 1024, 64, INT_MAX, GUC_UNIT_KB);
    define_int("outbox_relay.max_message_size", "Sets the maximum size of a message body.", &max_message_size,
               16 * 1024, 1, 512 * 1024, GUC_UNIT_KB);
    define_int("outbox_relay.max_event_size", "Sets the default maximum size of a captured payload.", &max_event_size,
               15 * 1024, 1, 1024 * 1024 - 1, GUC_UNIT_KB);
}

void define_refusal_settings()
{
    define_int("outbox_relay.max_attempts", "Sets the number of failed attempts after which an event is dead.",
               &max_attempts, 20, 1, 1000000, 0);
    define_int("outbox_relay.max_parked", "Sets the number of parked events that a lane keeps in memory.", &max_parked,
               100000, 1, 10000000, 0);
    define_int("outbox_relay.unroutable_ttl", "Sets the time after which an unroutable event is dead.", &unroutable_ttl,
               2 * SECS_PER_DAY, 1, INT_MAX, GUC_UNIT_S);
    define_choice("outbox_relay.ordering", "Selects strict or pipelined publishing within an ordering key.", &ordering,
                  orderings);
    define_choice("outbox_relay.on_unroutable", "Selects whether unroutable events are parked or discarded.",
                  &on_unroutable, unroutable_choices);
    define_choice("outbox_relay.on_dead", "Selects whether a dead event blocks later events of its ordering key.",
                  &on_dead, dead_choices);
}

// Two limits delete undelivered events, and a bare number would be kilobytes or seconds, which nobody means. They are
// strings, because the hooks of an integer never see its unit. SHOW has the limit that applies, as SQL reads it there,
// and pg_settings.reset_val has the given text, for outbox.health().
int limit_of(const char *text, int unit)
{
    int limit = 0;
    const bool is_bare = parse_int(text, &limit, 0, nullptr);
    return !is_bare && parse_int(text, &limit, unit, nullptr) ? limit : 0;
}

// A file or the command line may have a bare number. If that were refused, a reload would keep the previous limit, and
// only the server's log would tell.
template <int Unit>
bool check_limit(char **new_value, void **, GucSource)
{
    const bool is_alter_system = ActivePortal != nullptr && ActivePortal->commandTag == CMDTAG_ALTER_SYSTEM;
    int number = 0;
    if (parse_int(*new_value, &number, Unit, nullptr) && number >= 0 &&
        (!is_alter_system || number == limit_of(*new_value, Unit)))
        return true;
    GUC_check_errhint("Use a number with a unit, such as '%s', or 0 for no limit.",
                      Unit == GUC_UNIT_KB ? "60GB" : "7d");
    return false;
}

// In a form that pg_size_bytes() reads, which not every spelling of a setting is.
const char *show_max_retained()
{
    constexpr int gigabyte = 1024 * 1024;
    const int size = limit_of(given_max_retained, GUC_UNIT_KB);
    if (size == 0)
        return "0";
    if (size % gigabyte == 0)
        return psprintf("%dGB", size / gigabyte);
    return size % 1024 == 0 ? psprintf("%dMB", size / 1024) : psprintf("%dkB", size);
}

void define_retention_settings()
{
    define_int("outbox_relay.retention", "Sets how long settled events are kept in the log.", &retention,
               2 * SECS_PER_DAY, 1, INT_MAX, GUC_UNIT_S);
    define_int("outbox_relay.retention_size", "Sets the log size above which settled events are removed early.",
               &retention_size, 10 * 1024 * 1024, 1024, INT_MAX, GUC_UNIT_KB);
    DefineCustomStringVariable("outbox_relay.max_retained",
                               "Sets the log size above which unsettled events are discarded.",
                               "Any value but 0 needs a unit.", &given_max_retained, "0", PGC_SIGHUP, 0,
                               check_limit<GUC_UNIT_KB>, nullptr, show_max_retained);
    DefineCustomStringVariable(
        "outbox_relay.dead_retention", "Sets how long dead events are kept.", "Any value but 0 needs a unit.",
        &given_dead_retention, "0", PGC_SIGHUP, 0, check_limit<GUC_UNIT_S>,
        [](const char *text, void *) { dead_retention = limit_of(text, GUC_UNIT_S); },
        []() -> const char * { return dead_retention > 0 ? given_dead_retention : "0"; });
    define_int("outbox_relay.archive_timeout", "Sets the maximum time to wait for the archive to make progress.",
               &archive_timeout, 600, 0, INT_MAX / 1000, GUC_UNIT_S);
}

} // namespace

const char *amqp_url()
{
    return real_amqp_url;
}

bool amqp_url_was_given()
{
    return was_amqp_url_given;
}

bool selects_database(const char *name)
{
    List *names = NIL;
    (void)SplitIdentifierString(pstrdup(databases), ',', &names); // the check hook has accepted it
    bool selected = names == NIL;
    ListCell *cell = nullptr;
    foreach (cell, names)
        selected |= std::strcmp(static_cast<char *>(lfirst(cell)), name) == 0;
    return selected;
}

int max_lanes()
{
    return std::max(given_max_lanes, max_worker_processes);
}

const char *mask_salt()
{
    return real_mask_salt;
}

const char *webhook_proxy()
{
    return real_webhook_proxy;
}

void define(UrlCheck check, FormCheck traceparent_check, FormCheck tracestate_check, FormCheck networks_check)
{
    is_network_list = networks_check;
    find_url_problem = check;
    has_traceparent_form = traceparent_check;
    has_tracestate_form = tracestate_check;

    DefineCustomStringVariable("outbox_relay.amqp_url", "Sets the URL of the default broker.",
                               "The format is amqp://user:password@host:port/vhost. An empty string means no broker. "
                               "The value is never shown.",
                               &shown_amqp_url, "", PGC_SIGHUP, GUC_SUPERUSER_ONLY, check_amqp_url, assign_amqp_url,
                               nullptr);
    DefineCustomStringVariable("outbox_relay.mask_salt", "Sets the secret salt for hashing masked columns.",
                               "Required for sha256 masks. The value is never shown.", &shown_mask_salt, "", PGC_SIGHUP,
                               GUC_SUPERUSER_ONLY, check_mask_salt, assign_mask_salt, nullptr);
    DefineCustomStringVariable("outbox_relay.traceparent", "Sets the traceparent header of this session's events.",
                               "The value must be in W3C Trace Context format.", &traceparent, "", PGC_USERSET, 0,
                               check_traceparent, nullptr, nullptr);
    DefineCustomStringVariable("outbox_relay.tracestate", "Sets the tracestate header of this session's events.",
                               "The value must be in W3C Trace Context format.", &tracestate, "", PGC_USERSET, 0,
                               check_tracestate, nullptr, nullptr);
    DefineCustomStringVariable("outbox_relay.databases", "Sets the list of databases whose events are relayed.",
                               "An empty string selects every database that has the extension.", &databases, "",
                               PGC_SIGHUP, 0, check_databases, nullptr, nullptr);

    DefineCustomIntVariable("outbox_relay.max_lanes", "Sets the maximum number of lanes, and of databases, per server.",
                            "An inbox counts as a lane.", &given_max_lanes, 500, 1, 100000, PGC_POSTMASTER, 0, nullptr,
                            nullptr, nullptr);
    define_int("outbox_relay.heartbeat", "Sets the heartbeat interval requested from the broker.", &heartbeat, 10, 1,
               3600, GUC_UNIT_S);
    define_int("outbox_relay.connect_timeout", "Sets the maximum time to establish a broker connection.",
               &connect_timeout, 3000, 100, 60000, GUC_UNIT_MS);
    define_int("outbox_relay.confirm_timeout", "Sets the maximum time to wait for a confirm before reconnecting.",
               &confirm_timeout, 60000, 1000, INT_MAX, GUC_UNIT_MS);
    define_int("outbox_relay.stop_timeout", "Sets the maximum time a stopping lane waits for confirms.", &stop_timeout,
               2000, 0, 60000, GUC_UNIT_MS);
    define_int("outbox_relay.worker_memory_limit", "Sets the memory limit above which a lane worker restarts.",
               &worker_memory_limit, 500 * 1024, 0, INT_MAX, GUC_UNIT_KB);
    define_int("outbox_relay.claim_timeout", "Sets the time after which a stalled lane worker is restarted.",
               &claim_timeout, 300000, 0, INT_MAX, GUC_UNIT_MS);
    define_int("outbox_relay.crash_limit",
               "Sets the number of consecutive crashes after which lane restarts are delayed.", &crash_limit, 3, 0,
               1000000, 0);
    define_int("outbox_relay.poll_interval_min", "Sets the minimum interval for polling the log.", &poll_interval_min,
               250, 10, 60000, GUC_UNIT_MS);
    define_int("outbox_relay.poll_interval_max", "Sets the maximum interval for polling the log.", &poll_interval_max,
               2000, 10, 600000, GUC_UNIT_MS);
    define_int("outbox_relay.progress_interval", "Sets the interval between progress records under load.",
               &progress_interval, 200, 10, 60000, GUC_UNIT_MS);

    define_choice("outbox_relay.log_format", "Sets the format of worker messages in the server log.", &log_format,
                  log_formats);

    define_broker_settings();
    define_webhook_settings();
    define_limits();
    define_refusal_settings();
    define_retention_settings();

    DefineCustomBoolVariable("outbox_relay.hold_scheduled", "Keeps scheduled events from being released.", nullptr,
                             &hold_scheduled, false, PGC_SIGHUP, 0, nullptr, nullptr, nullptr);
    DefineCustomBoolVariable("outbox_relay.pause_restored", "Pauses the destinations of a server that is a copy.",
                             nullptr, &pause_restored, true, PGC_SIGHUP, 0, nullptr, nullptr, nullptr);
    DefineCustomIntVariable("outbox_relay.clock_offset", "Sets an offset for the clock that generates event IDs.",
                            "For tests.", &clock_offset, 0, -1000000000, 1000000000, PGC_SUSET,
                            GUC_UNIT_S | GUC_NOT_IN_SAMPLE | GUC_NO_SHOW_ALL, nullptr, nullptr, nullptr);

    MarkGUCPrefixReserved("outbox_relay");
}

} // namespace outbox::pg::settings

// SqlConnection on libpq's asynchronous interface, in pipeline mode.
//
// That interface ignores connect_timeout, and cannot be told to try the next address. So after a timeout, the
// connection starts again with the addresses that are left.
#include "base/deleter.hpp"
#include "base/module.hpp"
#include "transport/postgres/sql_connection.hpp"

#include <algorithm>
#include <array>
#include <climits>
#include <exception>
#include <libpq-fe.h>
#include <memory>
#include <netdb.h>
#include <openssl/ssl.h>
#include <sstream>
#include <stdexcept>
#include <string>
#include <utility>
#include <vector>

namespace outbox::transport {

namespace {

// The options host, hostaddr and port of libpq, which are parallel lists, as one list of addresses.

struct HostEntry {
    std::string host;
    std::string address; // "": a Unix socket, or a name that is not resolved
    std::string port;
    bool operator==(const HostEntry &) const = default;
};

std::vector<std::string> split_at_commas(const std::string &list)
{
    std::vector<std::string> items(1);
    for (const char character : list)
        if (character == ',')
            items.emplace_back();
        else
            items.back() += character;
    return items;
}

// One port applies to all hosts.
std::vector<HostEntry> parse_hosts(const HostEntry &lists)
{
    const auto hosts = split_at_commas(lists.host);
    const auto addresses = split_at_commas(lists.address);
    const auto ports = split_at_commas(lists.port);
    const auto item = [](const std::vector<std::string> &items, std::size_t i) {
        return items[std::min(i, items.size() - 1)];
    };
    std::vector<HostEntry> entries;
    for (std::size_t i = 0; i < std::max(hosts.size(), addresses.size()); ++i)
        entries.push_back({item(hosts, i), item(addresses, i), item(ports, i)});
    return entries;
}

HostEntry join_hosts(const std::vector<HostEntry> &entries)
{
    HostEntry lists;
    for (const HostEntry &entry : entries) {
        const char *comma = &entry == entries.data() ? "" : ",";
        lists.host += comma + entry.host;
        lists.address += comma + entry.address;
        lists.port += comma + entry.port;
    }
    return lists;
}

// One entry for each address of the host, or the entry itself if it has none. This blocks.
std::vector<HostEntry> resolved(const HostEntry &entry)
{
    const addrinfo hints{.ai_socktype = SOCK_STREAM};
    addrinfo *found = nullptr;
    const bool is_name = entry.address.empty() && entry.host.find_first_of("/@") != 0;
    if (!is_name || getaddrinfo(entry.host.c_str(), nullptr, &hints, &found) != 0)
        return {entry};
    const std::unique_ptr<addrinfo, Deleter<freeaddrinfo>> addresses(found);
    std::vector<HostEntry> entries;
    for (const addrinfo *each = found; each != nullptr; each = each->ai_next) {
        std::array<char, NI_MAXHOST> number{};
        if (getnameinfo(each->ai_addr, each->ai_addrlen, number.data(), number.size(), nullptr, 0, NI_NUMERICHOST) == 0)
            entries.push_back({entry.host, number.data(), entry.port});
    }
    return entries;
}

using Clock = std::chrono::steady_clock;
using Options = std::unique_ptr<PQconninfoOption, Deleter<PQconninfoFree>>;

// libpq's default is to wait indefinitely.
constexpr std::chrono::seconds default_connect_timeout{10};

// Null: libpq has no such option.
const PQconninfoOption *find_option(const Options &options, const std::string &name)
{
    if (!options)
        throw std::bad_alloc();
    for (const PQconninfoOption *option = options.get(); option->keyword != nullptr; ++option)
        if (name == option->keyword)
            return option;
    return nullptr;
}

bool is_keyword(const std::string &name)
{
    static const Options options(PQconninfoParse("", nullptr));
    return find_option(options, name) != nullptr;
}

// Data exceptions quote values, and so may any error that a function raises. Null: the error is libpq's own.
std::exception_ptr server_error_of(const PGresult *result)
{
    const char *message = PQresultErrorField(result, PG_DIAG_MESSAGE_PRIMARY);
    const char *sqlstate = PQresultErrorField(result, PG_DIAG_SQLSTATE);
    if (message == nullptr || sqlstate == nullptr)
        return nullptr;
    const std::string_view code = sqlstate;
    const bool is_timeout = code == "55P03" || code == "57014"; // these have a context outside functions too
    const bool is_from_function = PQresultErrorField(result, PG_DIAG_CONTEXT) != nullptr && !is_timeout;
    return std::make_exception_ptr(SqlError(message, sqlstate, code.starts_with("22") || is_from_function));
}

// libpq's message has a line for each address that it has tried, and indented lines with advice.
std::string causes_in(const std::string &message)
{
    std::istringstream lines(message);
    std::string causes;
    for (std::string line; std::getline(lines, line);)
        if (!line.empty() && !line.starts_with('\t'))
            causes.append(causes.empty() ? "" : "; ").append(line);
    return causes;
}

SqlConnection::Row row_of(const PGresult *result)
{
    SqlConnection::Row row(PQnfields(result));
    for (int column = 0; column < std::ssize(row); ++column)
        if (PQgetisnull(result, 0, column) == 0)
            row[column].emplace(PQgetvalue(result, 0, column), PQgetlength(result, 0, column));
    return row;
}

class LibpqConnection final : public SqlConnection {
  public:
    explicit LibpqConnection(Target target) : target_(std::move(target)) { start(); }

    Wants connect() override;
    Clock::time_point connect_deadline() const override { return deadline_; }
    void skip_address() override;
    bool used_password() const override { return PQconnectionUsedPassword(connection_.get()) != 0; }
    void send(std::vector<Statement> statements) override;
    Wants receive() override;
    int socket() const override { return PQsocket(connection_.get()); }

  private:
    void start();
    void time_current_address();
    std::string option(const char *name) const;
    bool is_replication() const { return option("replication") == "true"; }
    void require(bool succeeded) const;
    void consume_input();

    Target target_;
    std::unique_ptr<PGconn, Deleter<PQfinish>> connection_;
    HostEntry trying_;
    Clock::time_point deadline_;
    std::string earlier_failures_; // of the addresses that have timed out, and those before them
    std::vector<Statement> statements_;
    std::size_t finished_ = 0; // of those statements
    std::exception_ptr error_; // of the first that has failed
};

void LibpqConnection::start()
{
    // Only the first dbname is read as a connection string.
    std::vector<const char *> keywords{"dbname"};
    std::vector<const char *> values{target_.connection_string.c_str()};
    for (const auto &[keyword, value] : target_.parameters)
        if (is_keyword(keyword)) {
            keywords.push_back(keyword.c_str());
            values.push_back(value.c_str());
        }
    keywords.push_back(nullptr);
    values.push_back(nullptr);
    connection_.reset(PQconnectStartParams(keywords.data(), values.data(), 1));
    require(PQstatus(connection_.get()) != CONNECTION_BAD);
    // The default writes the notices of the source's triggers to the server's log, unformatted.
    PQsetNoticeProcessor(
        connection_.get(), [](void *, const char *) {}, nullptr);
    trying_ = {};
    time_current_address();
}

std::string LibpqConnection::option(const char *name) const
{
    const Options options(PQconninfo(connection_.get()));
    const char *value = find_option(options, name)->val;
    return value != nullptr ? value : "";
}

void LibpqConnection::time_current_address()
{
    const HostEntry current{PQhost(connection_.get()), PQhostaddr(connection_.get()), PQport(connection_.get())};
    if (std::exchange(trying_, current) == current)
        return;
    const std::chrono::seconds timeout(std::strtol(option("connect_timeout").c_str(), nullptr, 10));
    deadline_ = Clock::now() + (timeout.count() > 0 && timeout.count() <= INT_MAX ? timeout : default_connect_timeout);
}

void LibpqConnection::skip_address()
{
    // libpq has already written "connection to server at ... failed: ".
    earlier_failures_ += PQerrorMessage(connection_.get()) + std::string("timeout expired\n");
    std::vector<HostEntry> left;
    for (const HostEntry &entry : parse_hosts({option("host"), option("hostaddr"), option("port")}))
        std::ranges::copy(resolved(entry), std::back_inserter(left));
    const auto current = std::ranges::find_if(left, [&](const HostEntry &entry) {
        return (entry.address.empty() ? entry.host == trying_.host : entry.address == trying_.address) &&
               (entry.port.empty() || entry.port == trying_.port);
    });
    if (current == left.end() || left.size() == 1)
        throw std::runtime_error(causes_in(earlier_failures_));
    // The addresses before it have failed, unless load_balance_hosts has shuffled them. They get another try, last.
    std::rotate(left.begin(), current + 1, left.end());
    left.pop_back();
    const HostEntry lists = join_hosts(left);
    std::erase_if(target_.parameters, [](const auto &parameter) { // an empty value would not override them
        return parameter.first == "host" || parameter.first == "hostaddr" || parameter.first == "port";
    });
    target_.parameters.insert(target_.parameters.end(),
                              {{"host", lists.host}, {"hostaddr", lists.address}, {"port", lists.port}});
    start();
}

void LibpqConnection::require(bool succeeded) const
{
    if (succeeded)
        return;
    if (error_) // the server has said why it closes the connection
        std::rethrow_exception(error_);
    throw std::runtime_error(causes_in(earlier_failures_ + PQerrorMessage(connection_.get())));
}

SqlConnection::Wants LibpqConnection::connect()
{
    const PostgresPollingStatusType status = PQconnectPoll(connection_.get());
    require(status != PGRES_POLLING_FAILED);
    if (status != PGRES_POLLING_OK) {
        time_current_address();
        return status == PGRES_POLLING_READING ? Wants::reading : Wants::writing;
    }
    earlier_failures_.clear();
    require(PQsetnonblocking(connection_.get(), 1) == 0 &&
            (is_replication() || PQenterPipelineMode(connection_.get()) != 0));
    return Wants::nothing;
}

void LibpqConnection::send(std::vector<Statement> statements)
{
    statements_ = std::move(statements);
    finished_ = 0;
    error_ = nullptr;
    if (PQpipelineStatus(connection_.get()) == PQ_PIPELINE_OFF)
        return require(PQsendQuery(connection_.get(), statements_.at(0).text.c_str()) != 0 &&
                       PQsetSingleRowMode(connection_.get()) != 0);
    for (const Statement &statement : statements_) {
        std::vector<const char *> values(statement.arguments.size());
        std::ranges::transform(statement.arguments, values.begin(), &std::string::c_str);
        require(PQsendQueryParams(connection_.get(), statement.text.c_str(), static_cast<int>(values.size()), nullptr,
                                  values.data(), nullptr, nullptr, 0) != 0);
    }
    require(PQpipelineSync(connection_.get()) != 0 && PQsetSingleRowMode(connection_.get()) != 0);
}

// A libpq before 15.19 reads only as much of a TLS record as its buffer has room for. The rest is then inside OpenSSL,
// and the socket would never become readable for it. The server has already loaded OpenSSL for this module.
void LibpqConnection::consume_input()
{
    const auto has_decrypted_input = [&] {
        const auto *tls = static_cast<const SSL *>(PQsslStruct(connection_.get(), "OpenSSL"));
        return tls != nullptr && SSL_pending(tls) > 0;
    };
    do
        require(PQconsumeInput(connection_.get()) != 0);
    while (has_decrypted_input());
}

SqlConnection::Wants LibpqConnection::receive()
{
    const int unsent = PQflush(connection_.get());
    require(unsent >= 0);
    consume_input();
    while (PQisBusy(connection_.get()) == 0) {
        const std::unique_ptr<PGresult, Deleter<PQclear>> result(PQgetResult(connection_.get()));
        if (!result && PQpipelineStatus(connection_.get()) == PQ_PIPELINE_OFF) {
            require(!error_);
            return Wants::nothing;
        }
        if (!result) {
            require(++finished_ <= statements_.size());
            (void)PQsetSingleRowMode(connection_.get()); // fails if no statement is left to run
            continue;
        }
        switch (PQresultStatus(result.get())) {
        case PGRES_SINGLE_TUPLE:
            if (const auto &take = statements_.at(finished_).take)
                take(row_of(result.get()));
            break;
        case PGRES_FATAL_ERROR:
            error_ = error_ ? error_ : server_error_of(result.get());
            require(error_ && PQstatus(connection_.get()) == CONNECTION_OK);
            break;
        case PGRES_PIPELINE_SYNC:
            require(!error_);
            return Wants::nothing;
        default:
            require(PQntuples(result.get()) == 0);
        }
    }
    return unsent > 0 ? Wants::either : Wants::reading;
}

SqlConnection *create_connection(const SqlConnection::Target &target)
{
    return new LibpqConnection(target);
}

std::optional<SqlConnection::Parameters> parse_connection_string(const std::string &text)
{
    const Options options(PQconninfoParse(text.c_str(), nullptr));
    if (!options)
        return {};
    SqlConnection::Parameters parameters;
    for (const PQconninfoOption *option = options.get(); option->keyword != nullptr; ++option)
        if (option->val != nullptr)
            parameters.emplace_back(option->keyword, option->val);
    return parameters;
}

} // namespace

OUTBOX_MODULE_EXPORT const Libpq *OUTBOX_MODULE_ENTRY()
{
    static constexpr Libpq libpq{create_connection, parse_connection_string};
    return &libpq;
}

} // namespace outbox::transport

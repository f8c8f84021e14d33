// SqlConnection on libpq's asynchronous interface.
#include "base/deleter.hpp"
#include "base/module.hpp"
#include "transport/postgres/sql_connection.hpp"

#include <algorithm>
#include <memory>
#include <stdexcept>

#include <libpq-fe.h>

namespace outbox::transport {

namespace {

bool is_keyword(const std::string &name)
{
    static const std::unique_ptr<PQconninfoOption, Deleter<PQconninfoFree>> options(PQconninfoParse("", nullptr));
    if (!options)
        throw std::bad_alloc();
    for (const PQconninfoOption *option = options.get(); option->keyword != nullptr; ++option)
        if (name == option->keyword)
            return true;
    return false;
}

// Data exceptions quote values, and so may any error that a function raises.
void raise_error_of(const PGresult *result)
{
    const char *message = PQresultErrorField(result, PG_DIAG_MESSAGE_PRIMARY);
    const char *sqlstate = PQresultErrorField(result, PG_DIAG_SQLSTATE);
    if (message == nullptr || sqlstate == nullptr)
        return;
    const std::string_view code = sqlstate;
    const bool is_timeout = code == "55P03" || code == "57014"; // these have a context outside functions too
    if (code.starts_with("22") || (PQresultErrorField(result, PG_DIAG_CONTEXT) != nullptr && !is_timeout))
        throw SqlDataError(message, sqlstate);
    throw std::runtime_error(message);
}

class LibpqConnection final : public SqlConnection {
  public:
    explicit LibpqConnection(const Parameters &parameters);

    Wants connect() override;
    bool used_password() const override { return PQconnectionUsedPassword(connection_.get()) != 0; }
    void send(const std::string &statement, const std::vector<std::string> &arguments) override;
    Wants receive(const std::function<void(Row)> &take) override;
    int socket() const override { return PQsocket(connection_.get()); }

  private:
    void require(bool succeeded) const;

    std::unique_ptr<PGconn, Deleter<PQfinish>> connection_;
};

LibpqConnection::LibpqConnection(const Parameters &parameters)
{
    std::vector<const char *> keywords;
    std::vector<const char *> values;
    for (const auto &[keyword, value] : parameters)
        if (is_keyword(keyword)) {
            keywords.push_back(keyword.c_str());
            values.push_back(value.c_str());
        }
    keywords.push_back(nullptr);
    values.push_back(nullptr);
    connection_.reset(PQconnectStartParams(keywords.data(), values.data(), 0));
    require(PQstatus(connection_.get()) != CONNECTION_BAD);
    // The default writes the notices of the source's triggers to the server's log, unformatted.
    PQsetNoticeProcessor(
        connection_.get(), [](void *, const char *) {}, nullptr);
}

// libpq's message has several lines, of which the first says what happened.
void LibpqConnection::require(bool succeeded) const
{
    if (succeeded)
        return;
    const std::string message = PQerrorMessage(connection_.get());
    throw std::runtime_error(message.substr(0, message.find('\n')));
}

SqlConnection::Wants LibpqConnection::connect()
{
    const PostgresPollingStatusType status = PQconnectPoll(connection_.get());
    require(status != PGRES_POLLING_FAILED);
    if (status != PGRES_POLLING_OK)
        return status == PGRES_POLLING_READING ? Wants::reading : Wants::writing;
    require(PQsetnonblocking(connection_.get(), 1) == 0);
    return Wants::nothing;
}

void LibpqConnection::send(const std::string &statement, const std::vector<std::string> &arguments)
{
    std::vector<const char *> values(arguments.size());
    std::ranges::transform(arguments, values.begin(), &std::string::c_str);
    require(PQsendQueryParams(connection_.get(), statement.c_str(), static_cast<int>(values.size()), nullptr,
                              values.data(), nullptr, nullptr, 0) != 0 &&
            PQsetSingleRowMode(connection_.get()) != 0);
}

SqlConnection::Wants LibpqConnection::receive(const std::function<void(Row)> &take)
{
    const int unsent = PQflush(connection_.get());
    require(unsent >= 0 && PQconsumeInput(connection_.get()) != 0);
    while (PQisBusy(connection_.get()) == 0) {
        const std::unique_ptr<PGresult, Deleter<PQclear>> result(PQgetResult(connection_.get()));
        if (!result)
            return Wants::nothing;
        raise_error_of(result.get());
        require(PQresultStatus(result.get()) != PGRES_FATAL_ERROR);
        if (PQntuples(result.get()) == 0)
            continue;
        Row row(PQnfields(result.get()));
        for (int column = 0; column < std::ssize(row); ++column)
            if (PQgetisnull(result.get(), 0, column) == 0)
                row[column].emplace(PQgetvalue(result.get(), 0, column), PQgetlength(result.get(), 0, column));
        take(std::move(row));
    }
    return unsent > 0 ? Wants::either : Wants::reading;
}

} // namespace

OUTBOX_MODULE_EXPORT SqlConnection *OUTBOX_MODULE_ENTRY(const SqlConnection::Parameters &parameters)
{
    return new LibpqConnection(parameters);
}

} // namespace outbox::transport

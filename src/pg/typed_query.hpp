// SQL with typed arguments and rows. C++ regime, inside a transaction. Everything here throws pg::Error.
//
//   static pg::Query<std::int64_t, pg::Time> due("SELECT id, next_attempt_at FROM ... WHERE inbox_id = $1");
//   for (const auto &[id, next_attempt] : due({inbox_id})) ...
//
// A column must have the SQL type of its C++ type, but any column can be read as a std::string. Null is an empty
// std::optional, or Time{}.
#pragma once

#include "base/json_text.hpp"
#include "pg/query.hpp"

#include <chrono>
#include <span>
#include <tuple>

extern "C" {
#include "catalog/pg_type_d.h"
}

namespace outbox::pg {

using Time = std::chrono::sys_time<std::chrono::microseconds>;

template <typename T>
constexpr Oid sql_type = std::is_same_v<T, bool>           ? BOOLOID
                         : std::is_same_v<T, int>          ? INT4OID
                         : std::is_same_v<T, std::int64_t> ? INT8OID
                         : std::is_same_v<T, long long>    ? INT8OID // the count of a duration in libc++
                         : std::is_same_v<T, Oid>          ? OIDOID
                         : std::is_same_v<T, Time>         ? TIMESTAMPTZOID
                                                           : TEXTOID;
template <typename T>
inline constexpr Oid sql_type<std::optional<T>> = sql_type<T>;

// A value of one of those types, a string, or a vector of them, which becomes an array.
struct Argument {
    Oid type = TEXTOID;
    bool is_array = false;
    Value text;

    template <typename T>
    Argument(const T &value) : type(sql_type<T>) // NOLINT(google-explicit-constructor)
    {
        assign(value);
    }
    template <typename T>
    Argument(const std::vector<T> &values) // NOLINT(google-explicit-constructor)
        : type(sql_type<T>), is_array(true), text("{}")
    {
        for (const T &value : values)
            append(value);
    }
    void append(const Argument &element);

  private:
    template <typename T>
    void assign(const T &value)
    {
        if constexpr (requires { value.has_value(); })
            value ? assign(*value) : void();
        else if constexpr (sql_type<T> == TEXTOID)
            text.emplace(std::string_view(value));
        else if constexpr (sql_type<T> != TIMESTAMPTZOID)
            text = std::to_string(value);
        else if (value != Time{})
            text = relay::timestamp_text(value.time_since_epoch().count());
    }
};
using Arguments = std::vector<Argument>;

namespace detail {

// Checks the column types, and returns a time as microseconds since 1970. `plan` keeps the plan, unless it is null.
std::vector<Row> run_typed(const char *statement, _SPI_plan **plan, const Arguments &arguments,
                           std::span<const Oid> columns);

template <typename T>
T parse(Value &text)
{
    if constexpr (requires(T value) { value.has_value(); })
        return text ? T(parse<typename T::value_type>(text)) : std::nullopt;
    else if constexpr (sql_type<T> == TIMESTAMPTZOID)
        return Time(Time::duration(std::stoll(text.value_or("0"))));
    else if constexpr (sql_type<T> == TEXTOID)
        return std::move(text).value();
    else if constexpr (sql_type<T> == BOOLOID)
        return text.value() == "t";
    else
        return static_cast<T>(std::stoll(text.value()));
}

} // namespace detail

// Runs a statement that is too rare to keep its plan, unless `plan` is given.
template <typename... Columns>
std::vector<std::tuple<Columns...>> select(const std::string &statement, const Arguments &arguments = {},
                                           _SPI_plan **plan = nullptr)
{
    const std::array<Oid, sizeof...(Columns)> types{sql_type<Columns>...};
    std::vector<std::tuple<Columns...>> rows;
    for (Row &row : detail::run_typed(statement.c_str(), plan, arguments, types)) {
        [[maybe_unused]] auto column = row.begin();
        rows.push_back({detail::parse<Columns>(*column++)...}); // NOLINT(modernize-use-emplace): braces fix the order
    }
    return rows;
}

// The same for exactly one row and column.
template <typename T = std::string>
T select_value(const std::string &statement, const Arguments &arguments = {})
{
    return std::get<0>(select<T>(statement, arguments).at(0));
}

// Returns how many rows the statement has changed.
std::int64_t change(const std::string &statement, const Arguments &arguments);

// A statement that is planned once. Declare it static: the plan is never freed.
template <typename... Columns>
class Query {
  public:
    explicit Query(std::string statement) : statement_(std::move(statement)) {}
    auto operator()(const Arguments &arguments = {}) { return select<Columns...>(statement_, arguments, &plan_); }

  private:
    std::string statement_;
    _SPI_plan *plan_ = nullptr;
};

// Rows as the arguments of unnest(), one array per column.
class Batch {
  public:
    template <typename... T>
    void add(const T &...values)
    {
        if (arrays_.empty())
            arrays_ = Arguments{Argument(std::vector<T>())...};
        auto array = arrays_.begin();
        ((array++)->append(values), ...);
    }

    // Runs the statement if there are rows, and removes them.
    void run(Query<> &statement)
    {
        if (!arrays_.empty())
            statement(std::exchange(arrays_, {}));
    }

  private:
    Arguments arrays_;
};

} // namespace outbox::pg

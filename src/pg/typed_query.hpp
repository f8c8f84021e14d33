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
#include <concepts>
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

// A value of one of those types, a string, or a vector of them, which becomes an array. It reaches the server in binary
// form, because parsing the text of large arrays would cost a fifth of storing their rows.
struct Argument {
    Oid type = TEXTOID;
    bool is_array = false;
    std::vector<std::optional<std::int64_t>> elements; // a number, a timestamptz, or the offset of a text in `texts`
    std::vector<char> texts;                           // each is aligned, and has the server's header

    template <typename T>
    Argument(const T &value) : type(sql_type<T>) // NOLINT(google-explicit-constructor)
    {
        append(value);
    }
    template <typename T>
    Argument(const std::vector<T> &values) // NOLINT(google-explicit-constructor)
        : type(sql_type<T>), is_array(true)
    {
        for (const T &value : values)
            append(value);
    }

    // These throw unless the value has the argument's type.
    void append(std::string_view value);
    void append(Time value);
    void append(std::integral auto value)
    {
        static_assert(sql_type<decltype(value)> != TEXTOID, "this integer type has no SQL type");
        add(sql_type<decltype(value)>, value);
    }
    template <typename T>
    void append(const std::optional<T> &value)
    {
        if (value)
            append(*value);
        else
            elements.emplace_back();
    }

  private:
    void add(Oid of_type, std::int64_t element);
};
using Arguments = std::vector<Argument>;

// The text form of an array, for another server or as an element of an array.
std::string array_text(const std::vector<std::string_view> &elements);
std::string array_text(const std::vector<std::int64_t> &elements);

namespace detail {

// Checks the column types, and returns a time as microseconds since 1970. `plan` keeps the plan, unless it is null.
std::vector<Row> run_typed(const char *statement, _SPI_plan **plan, const Arguments &arguments,
                           std::span<const Oid> columns);

// These throw if the value is null.
std::int64_t parse_integer(const Value &text);
void parse(Value &text, bool &value);
void parse(Value &text, std::string &value);
template <std::integral T>
void parse(Value &text, T &value)
{
    value = static_cast<T>(parse_integer(text));
}

void parse(Value &text, Time &value);
void parse(Value &text, Value &value);
template <typename T>
void parse(Value &text, std::optional<T> &value)
{
    if (text)
        parse(text, value.emplace());
}

template <typename Tuple, std::size_t... Index>
void parse_row(Row &row, Tuple &values, std::index_sequence<Index...> /*columns*/)
{
    (parse(row[Index], std::get<Index>(values)), ...);
}

} // namespace detail

// Runs a statement that is too rare to keep its plan, unless `plan` is given.
template <typename... Columns>
std::vector<std::tuple<Columns...>> select(const std::string &statement, const Arguments &arguments = {},
                                           _SPI_plan **plan = nullptr)
{
    const std::array<Oid, sizeof...(Columns)> types{sql_type<Columns>...};
    std::vector<Row> texts = detail::run_typed(statement.c_str(), plan, arguments, types);
    // Filled in place, because the code to construct and move each kind of tuple takes long to compile.
    std::vector<std::tuple<Columns...>> rows(texts.size());
    for (std::size_t row = 0; row < texts.size(); row++)
        detail::parse_row(texts[row], rows[row], std::index_sequence_for<Columns...>{});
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

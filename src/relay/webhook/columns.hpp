// Rows as arguments of unnest(), one array per column. C++ regime.
#pragma once

#include "pg/array_literal.hpp"
#include "pg/query.hpp"
#include "relay/flow/parked_row.hpp"
#include "base/json_text.hpp"

namespace outbox::webhook {

class Columns {
  public:
    void add(const auto &...values)
    {
        arrays_.resize(sizeof...(values));
        auto array = arrays_.begin();
        (append(*array++, values), ...);
    }

    // Runs the statement if there are rows, and removes them.
    void run(pg::PreparedQuery &statement)
    {
        std::vector<pg::Value> arguments;
        for (const pg::ArrayLiteral &array : std::exchange(arrays_, {}))
            arguments.emplace_back(array.text());
        if (!arguments.empty())
            statement(arguments);
    }

  private:
    static void append(pg::ArrayLiteral &array, std::string_view text) { array.add(text); }
    static void append(pg::ArrayLiteral &array, std::int64_t number) { array.add(std::to_string(number)); }
    static void append(pg::ArrayLiteral &array, relay::WallTime time)
    {
        array.add(time == relay::WallTime{} ? pg::Value{} : relay::timestamp_text(time.time_since_epoch().count()));
    }

    std::vector<pg::ArrayLiteral> arrays_;
};

// From extract(epoch FROM ...).
inline relay::WallTime time_of(const pg::Value &seconds)
{
    return relay::WallTime(std::chrono::round<relay::WallTime::duration>(
        std::chrono::duration<long double>(seconds ? std::stold(*seconds) : 0)));
}

} // namespace outbox::webhook

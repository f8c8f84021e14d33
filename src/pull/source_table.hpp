// The outbox table at the source: reads its pending rows, and marks or deletes them. C++ regime; throws what a
// SourceSession throws.
//
// Every read starts at the first pending row, because a cursor would skip a transaction that commits late. Rows are
// addressed by key, because a ctid is not unique in a partitioned table, and by xmin, because a key can be reused.
#pragma once

#include "pull/source_session.hpp"

#include <span>

namespace outbox::pull {

struct SourceRow {
    std::array<std::optional<std::string>, ColumnMap::field_count> fields; // without the markers
    std::vector<std::string> key;
    std::string xmin;
};

class SourceTable {
  public:
    static constexpr std::size_t max_rows = 1000;

    // Connects, and finds the table's key and order.
    SourceTable(const Plan &plan, SourceSession::Attend attend);

    const std::vector<std::string> &key() const { return key_; }
    // Empty: the order of insertion is unknown.
    const std::vector<std::string> &order() const { return order_; }
    // What the user should know before the pull begins.
    struct Advice {
        std::string message;
        std::string hint;
    };
    std::vector<Advice> advise();

    // Takes the advisory lock that admits one puller, until the session ends. False: another has it.
    bool try_lock();

    struct Batch {
        std::vector<SourceRow> rows;
        bool is_all = false; // no further row was pending
    };
    // Returns fewer than `most` rows if they are large.
    Batch read(std::size_t most);
    // Marks or deletes those that nobody has changed since they were read. Returns the xmin of the marked rows, or "".
    std::string settle(std::span<const SourceRow> rows);

  private:
    void find_key_and_order();
    std::optional<std::string> missing_index();
    std::string read_statement() const;
    std::string settle_statement() const;

    const Plan &plan_;
    SourceSession session_;
    std::vector<std::string> key_;
    std::vector<std::string> key_types_;
    std::vector<std::string> order_;
    bool ordered_by_time_ = false;
    std::string read_;
    std::string settle_;
    std::size_t rows_that_fit_ = 16;
};

} // namespace outbox::pull

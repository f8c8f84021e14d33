#include "capture/backfill/key_scan.hpp"

#include "capture/plan/key_order.hpp"
#include "capture/plan/table_source.hpp"
#include "capture/rule/inheritance.hpp"
#include "capture/rule/rule.hpp"
#include "capture/rule/sql_tokens.hpp"
#include "pg/nested_settings.hpp"

#include <span>

extern "C" {
#include "access/htup_details.h"
#include "access/table.h"
#include "executor/spi.h"
#include "optimizer/plancat.h"
#include "parser/parser.h"
#include "utils/builtins.h"
}

namespace outbox::capture {

namespace {

void select(const char *sql)
{
    if (SPI_execute(sql, false, 0) != SPI_OK_SELECT)
        elog(ERROR, "could not run %s", sql);
}

// Splits a bound of ScanPosition.
KeyOrder::Values constants_of(const char *list)
{
    auto **constants = static_cast<const char **>(palloc(sizeof(char *) * strlen(list)));
    std::size_t count = 0;
    for (const Token &token : tokens_of(list))
        if (token.text == ",") {
            constants[count++] = pnstrdup(list, token.text.data() - list);
            list = token.text.data() + 1;
        }
    constants[count++] = list;
    return {constants, count};
}

class KeyScan {
  public:
    explicit KeyScan(Relation table) : table_(table), order_(table) {}

    const char *describe_key() const { return order_.describe(); }

    const char *highest_key() const
    {
        select(psprintf("SELECT %s FROM %s ORDER BY %s LIMIT 1", key_list(), from_,
                        order_.sort_list(key_, BTGreaterStrategyNumber)));
        return SPI_processed > 0 ? last_key(0) : nullptr;
    }

    // The keys are read separately, so that neither the filter nor a concurrently updated key can move the position.
    void run(const char *filter, int size, const ScanPosition &position) const
    {
        const char *keys =
            psprintf("SELECT %s FROM %s WHERE %s AND %s ORDER BY %s LIMIT %d", key_list(), from_,
                     position.after != nullptr ? order_.greater(key_, constants_of(position.after)) : "true",
                     position.last != nullptr ? order_.less_or_equal(key_, constants_of(position.last)) : "false",
                     order_.sort_list(key_, BTLessStrategyNumber), size);
        const char *row = comma_list(columns_->natts, [&](int i) {
            auto *column = TupleDescAttr(columns_, i);
            return is_stored(column) ? quote_identifier(NameStr(column->attname)) : "NULL";
        });
        // The table would hide an alias of its own name.
        const char *alias = strcmp(RelationGetRelationName(table_), "outbox_keys") == 0 ? "next_keys" : "outbox_keys";
        const KeyOrder::Values next_key = order_.columns(psprintf("%s.", alias));
        // Valid both with and without parentheses, the filter is a single expression.
        (void)raw_parser(psprintf("SELECT WHERE %s", filter), RAW_PARSE_DEFAULT);
        select(psprintf("SELECT locked.*, %s.* FROM (%s) AS %s"
                        " LEFT JOIN LATERAL (SELECT %s, true FROM %s WHERE %s AND (\n%s\n) FOR SHARE %s)"
                        " AS locked ON true ORDER BY %s",
                        alias, keys, alias, row, from_, order_.equal(key_, next_key), filter, size > 1 ? "NOWAIT" : "",
                        order_.sort_list(next_key, BTLessStrategyNumber)));
    }

    List *locked_rows() const
    {
        TupleDesc result = SPI_tuptable->tupdesc;
        auto *values = static_cast<Datum *>(palloc(sizeof(Datum) * result->natts));
        auto *nulls = static_cast<bool *>(palloc(result->natts));
        List *rows = NIL;
        for (HeapTuple tuple : std::span(SPI_tuptable->vals, SPI_processed)) {
            heap_deform_tuple(tuple, result, values, nulls);
            if (nulls[columns_->natts])
                continue;
            TupleTableSlot *slot = MakeSingleTupleTableSlot(columns_, &TTSOpsVirtual);
            std::copy_n(values, columns_->natts, slot->tts_values);
            std::copy_n(nulls, columns_->natts, slot->tts_isnull);
            rows = lappend(rows, ExecStoreVirtualTuple(slot));
        }
        return rows;
    }

    // The key follows `skipped` columns of the result.
    const char *last_key(int skipped) const
    {
        return comma_list(static_cast<int>(key_.size()), [&](int i) {
            TupleDesc result = SPI_tuptable->tupdesc;
            const char *value = SPI_getvalue(SPI_tuptable->vals[SPI_processed - 1], result, skipped + i + 1);
            return psprintf("%s::%s", quote_literal_cstr(value),
                            format_type_with_typemod(SPI_gettypeid(result, skipped + i + 1), -1));
        });
    }

  private:
    const char *key_list() const
    {
        return comma_list(static_cast<int>(key_.size()), [&](int i) { return key_[i]; });
    }

    Relation table_;
    KeyOrder order_;
    KeyOrder::Values key_ = order_.columns();
    const char *from_ = from_item(table_);
    TupleDesc columns_ = CreateTupleDescCopy(RelationGetDescr(table_));
};

} // namespace

Chunk lock_next_chunk(Relation table, const char *filter, int size, ScanPosition *position)
{
    // With outdated statistics, the planner would sort the rest of the table for every chunk.
    const int nest_level = NewGUCNestLevel();
    pg::set_nested({{"enable_sort", "off"}, {"jit", "off"}});
    const KeyScan scan(table);
    if (position->key == nullptr || strcmp(position->key, scan.describe_key()) != 0)
        *position = {.key = scan.describe_key(), .last = scan.highest_key()};
    scan.run(filter, size, *position);
    if (SPI_processed > 0)
        position->after = scan.last_key(RelationGetNumberOfAttributes(table) + 1);
    AtEOXact_GUC(false, nest_level);
    return {static_cast<int>(SPI_processed), scan.locked_rows()};
}

std::int64_t estimated_rows(Oid table)
{
    double total = 0;
    ListCell *cell = nullptr;
    foreach (cell, captured_tables(table)) {
        Relation part = table_open(lfirst_oid(cell), AccessShareLock);
        BlockNumber pages = 0;
        double rows = 0;
        double all_visible = 0;
        if (part->rd_rel->relkind == RELKIND_RELATION)
            estimate_rel_size(part, nullptr, &pages, &rows, &all_visible);
        total += rows;
        table_close(part, NoLock);
    }
    return static_cast<std::int64_t>(total);
}

} // namespace outbox::capture

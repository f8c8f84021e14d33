// The columns of a row, and their JSON. Server regime.
#pragma once

#include "capture/json/json_writer.hpp"

extern "C" {
#include "access/tupdesc.h"
}

namespace outbox::capture {

struct Column {
    std::int16_t index; // attribute number - 1
    std::int16_t length;
    bool by_value;
    bool ignored; // a change to it alone makes no event
    ValueFormat format;
    const char *key; // `,"name":` escaped; the first of an object leaves out the comma
    int key_size;
};

struct ColumnList {
    int count;
    Column *columns;
};

// A row as a trigger's slot holds it.
struct Row {
    const Datum *values;
    const bool *nulls;

    bool is_null(const Column &column) const { return nulls[column.index]; }
    Datum value(const Column &column) const { return values[column.index]; }
};

// `,"name":`, escaped and null-terminated.
std::string_view member_key(const char *name);

Column describe_column(TupleDesc columns, int index);

// Describes all columns of a query's result. Allocates in the current memory context.
ColumnList describe_columns(TupleDesc columns);

// Makes the columns' int8 and numeric values JSON strings.
void write_numbers_as_strings(const ColumnList &list);

void write_value(StringInfo out, const Column &column, const Row &row);

// A JSON object of the columns.
void write_object(StringInfo out, const ColumnList &columns, const Row &row);

// `"name":value`. `first`: the object has no member yet, so the key's comma is left out.
void write_member(StringInfo out, const Column &column, const Row &row, bool first);

// One column: its text, null if it is null. Several: a JSON array.
text *key_text(const ColumnList &key, const Row &row);

// The text of the first column that is not null.
text *first_text(const ColumnList &columns, const Row &row);

} // namespace outbox::capture

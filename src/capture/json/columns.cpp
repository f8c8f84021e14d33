#include "capture/json/columns.hpp"

namespace outbox::capture {

std::string_view member_key(const char *name)
{
    StringInfoData key;
    initStringInfo(&key);
    append_bytes(&key, ",", 1);
    write_json_string(&key, name, strlen(name));
    appendStringInfoChar(&key, ':');
    return {key.data, static_cast<std::size_t>(key.len)};
}

Column describe_column(TupleDesc columns, int index)
{
    Form_pg_attribute attribute = TupleDescAttr(columns, index);
    const std::string_view key = member_key(NameStr(attribute->attname));
    return Column{.index = static_cast<std::int16_t>(index),
                  .length = attribute->attlen,
                  .by_value = attribute->attbyval,
                  .format = format_of_type(attribute->atttypid),
                  .key = key.data(),
                  .key_size = static_cast<int>(key.size())};
}

ColumnList describe_columns(TupleDesc columns)
{
    ColumnList list{.count = 0, .columns = static_cast<Column *>(palloc(sizeof(Column) * std::max(columns->natts, 1)))};
    for (int i = 0; i < columns->natts; i++)
        list.columns[list.count++] = describe_column(columns, i);
    return list;
}

void write_numbers_as_strings(const ColumnList &list)
{
    for (int i = 0; i < list.count; i++)
        list.columns[i].format = number_as_string(list.columns[i].format);
}

void write_value(StringInfo out, const Column &column, const Row &row)
{
    if (row.is_null(column))
        append_bytes(out, "null", 4);
    else
        write_json(out, column.format, row.value(column));
}

void write_member(StringInfo out, const Column &column, const Row &row, bool first)
{
    append_bytes(out, column.key + first, column.key_size - first);
    write_value(out, column, row);
}

void write_object(StringInfo out, const ColumnList &columns, const Row &row)
{
    append_bytes(out, "{", 1);
    for (int i = 0; i < columns.count; i++)
        write_member(out, columns.columns[i], row, i == 0);
    append_bytes(out, "}", 1);
}

text *key_text(const ColumnList &key, const Row &row)
{
    if (key.count <= 1)
        return first_text(key, row);

    StringInfoData out;
    start_text(&out, 0);
    for (int i = 0; i < key.count; i++) {
        append_bytes(&out, i == 0 ? "[" : ",", 1);
        write_value(&out, key.columns[i], row);
    }
    append_bytes(&out, "]", 1);
    return finish_text(&out);
}

text *first_text(const ColumnList &columns, const Row &row)
{
    for (int i = 0; i < columns.count; i++)
        if (!row.is_null(columns.columns[i]))
            return value_to_text(columns.columns[i].format, row.value(columns.columns[i]));
    return nullptr;
}

} // namespace outbox::capture

#include "capture/json/nested_numbers.hpp"

#include "capture/json/columns.hpp"
#include "capture/json/leaf_types.hpp"
#include "pg/array.hpp"

extern "C" {
#include "access/htup_details.h"
#include "catalog/pg_type.h"
}

namespace outbox::capture {

namespace {

void write_fields(StringInfo out, HeapTupleHeader value)
{
    TupleDesc fields = lookup_rowtype_tupdesc_copy(HeapTupleHeaderGetTypeId(value), HeapTupleHeaderGetTypMod(value));
    HeapTupleData tuple{.t_len = HeapTupleHeaderGetDatumLength(value), .t_data = value};
    const auto values = pg::make_array<Datum>(fields->natts);
    const auto nulls = pg::make_array<bool>(fields->natts);
    heap_deform_tuple(&tuple, fields, values.data(), nulls.data());
    ColumnList present{.columns = pg::make_array<Column>(fields->natts).data()};
    for (int i = 0; i < fields->natts; i++)
        if (!TupleDescAttr(fields, i)->attisdropped)
            present.columns[present.count++] = describe_column(fields, i);
    write_numbers_as_strings(present);
    write_object(out, present, {.values = values.data(), .nulls = nulls.data()});
}

} // namespace

bool has_nested_numbers(Oid type)
{
    const List *leaves = add_leaf_types(NIL, type);
    return list_member_oid(leaves, INT8OID) || list_member_oid(leaves, NUMERICOID) ||
           list_member_oid(leaves, RECORDOID);
}

void write_nested_numbers(StringInfo out, Oid type, Datum value)
{
    check_stack_depth();
    if (const Oid element = get_base_element_type(type); OidIsValid(element))
        write_array(out, number_as_string(format_of_type(element)), value);
    else
        write_fields(out, DatumGetHeapTupleHeader(value));
}

} // namespace outbox::capture

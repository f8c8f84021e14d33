#include "capture/json/nested_numbers.hpp"

#include "capture/json/columns.hpp"
#include "capture/json/leaf_types.hpp"
#include "pg/array.hpp"

extern "C" {
#include "access/htup_details.h"
#include "catalog/pg_type.h"
#include "utils/array.h"
}

namespace outbox::capture {

namespace {

void write_dimension(StringInfo out, std::span<const int> lengths, const ValueFormat &format, ArrayIterator elements)
{
    append_bytes(out, "[", 1);
    for (int i = 0; !lengths.empty() && i < lengths.front(); i++) {
        Datum element = 0;
        bool is_null = true;
        if (i > 0)
            append_bytes(out, ",", 1);
        if (lengths.size() > 1)
            write_dimension(out, lengths.subspan(1), format, elements);
        else if (array_iterate(elements, &element, &is_null) && !is_null)
            write_json(out, format, element);
        else
            appendStringInfoString(out, "null");
    }
    append_bytes(out, "]", 1);
}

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
    if (!OidIsValid(get_base_element_type(type)))
        return write_fields(out, DatumGetHeapTupleHeader(value));
    ArrayType *array = DatumGetArrayTypeP(value);
    write_dimension(out, {ARR_DIMS(array), static_cast<std::size_t>(ARR_NDIM(array))},
                    number_as_string(format_of_type(ARR_ELEMTYPE(array))), array_create_iterator(array, 0, nullptr));
}

} // namespace outbox::capture

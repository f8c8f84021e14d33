// The types that a value is made of, below domains, arrays and composite types. Server regime.
#pragma once

#include "pg/postgres.hpp"

extern "C" {
#include "nodes/pg_list.h"
#include "utils/lsyscache.h"
#include "utils/typcache.h"
}

namespace outbox::capture {

// Adds their OIDs to the list, each once.
inline List *add_leaf_types(List *types, Oid type)
{
    check_stack_depth();
    const Oid base = getBaseType(type);
    if (const Oid element = get_element_type(base); OidIsValid(element))
        return add_leaf_types(types, element);
    if (!OidIsValid(get_typ_typrelid(base)))
        return list_append_unique_oid(types, base);
    TupleDesc columns = lookup_rowtype_tupdesc_copy(base, -1);
    for (int i = 0; i < columns->natts; i++)
        if (!TupleDescAttr(columns, i)->attisdropped)
            types = add_leaf_types(types, TupleDescAttr(columns, i)->atttypid);
    return types;
}

} // namespace outbox::capture

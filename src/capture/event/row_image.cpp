#include "capture/event/row_image.hpp"

#include "capture/json/jsonb_build.hpp"
#include "capture/rule/rule.hpp"
#include "capture/rule/rule_context.hpp"
#include "capture/rule/virtual_columns.hpp"
#include "pg/attempt.hpp"
#include "pg/compat.hpp"

extern "C" {
#include "executor/executor.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

// Names are written with their schemas.
constexpr const char *image_search_path = "pg_catalog";

char *text_of(Oid type, Datum value)
{
    Oid output = InvalidOid;
    bool is_varlena = false;
    getTypeOutputInfo(type, &output, &is_varlena);
    return OidOutputFunctionCall(output, value);
}

// The image keeps the result, because the rule may hide the inputs. It is null if the expression fails.
char *text_of_virtual(Relation table, Oid written_for, TupleTableSlot *slot, int index)
{
    char *text = nullptr;
    (void)pg::attempt([&] {
        VirtualColumns computed;
        computed.add(table, written_for, table->rd_rel->relowner, index);
        if (const Row row = computed.row_of(slot); !row.nulls[index])
            text = text_of(TupleDescAttr(RelationGetDescr(table), index)->atttypid, row.values[index]);
    });
    return text;
}

// Null: the image lacks the column.
const JsonbValue *image_member(Jsonb *image, const char *column)
{
    return getKeyJsonValueFromContainer(&image->root, column, static_cast<int>(strlen(column)), nullptr);
}

void push_member(pg::compat::JsonbState *state, const char *name, const char *text)
{
    push_string(state, WJB_KEY, name);
    if (text != nullptr)
        push_string(state, WJB_VALUE, text);
    else
        push_null(state);
}

} // namespace

Jsonb *image_of_row(Relation table, Oid written_for, TupleTableSlot *row, const bool *wanted)
{
    TupleDesc columns = RelationGetDescr(table);
    slot_getallattrs(row);
    const int nest_level = enter_rule_settings(image_search_path);
    pg::compat::JsonbState state{};
    pushJsonbValue(&state, WJB_BEGIN_OBJECT, nullptr);
    bool empty = true;
    for (int i = 0; i < columns->natts; i++) {
        Form_pg_attribute column = TupleDescAttr(columns, i);
        if (!wanted[i] || column->attisdropped)
            continue;
        const char *text = nullptr;
        if (pg::is_virtual(column))
            text = text_of_virtual(table, written_for, row, i);
        else if (!row->tts_isnull[i] &&
                 pg::attempt([&] { text = text_of(column->atttypid, row->tts_values[i]); }) != nullptr)
            continue;
        push_member(&state, NameStr(column->attname), text);
        empty = false;
    }
    Jsonb *image = pg::compat::finish_jsonb_object(&state);
    leave_rule_settings(nest_level);
    return empty ? nullptr : image;
}

TupleTableSlot *row_of_image(Relation table, Jsonb *image)
{
    TupleDesc columns = CreateTupleDescCopyConstr(RelationGetDescr(table));
    TupleTableSlot *row = MakeSingleTupleTableSlot(columns, &TTSOpsVirtual);
    const int nest_level = enter_rule_settings(image_search_path);
    for (int i = 0; i < columns->natts; i++) {
        Form_pg_attribute column = TupleDescAttr(columns, i);
        if (pg::is_virtual(column) && image_member(image, NameStr(column->attname)) != nullptr)
            column->attgenerated = ATTRIBUTE_GENERATED_STORED; // in this slot, so that it is not computed again
        const char *text = is_stored(column) ? image_text(image, NameStr(column->attname)) : nullptr;
        row->tts_isnull[i] = text == nullptr;
        row->tts_values[i] = text != nullptr ? value_of_text(column, text) : Datum{0};
    }
    leave_rule_settings(nest_level);
    return ExecStoreVirtualTuple(row);
}

Datum value_of_text(Form_pg_attribute column, const char *text)
{
    Oid input = InvalidOid;
    Oid parameter = InvalidOid;
    getTypeInputInfo(column->atttypid, &input, &parameter);
    return OidInputFunctionCall(input, const_cast<char *>(text), parameter, column->atttypmod);
}

const char *image_text(Jsonb *image, const char *column)
{
    const JsonbValue *found = image_member(image, column);
    if (found == nullptr || found->type != jbvString)
        return nullptr;
    return pnstrdup(found->val.string.val, found->val.string.len);
}

} // namespace outbox::capture

// The grammar of rules: the table of keys, and what follows from it (parsing, messages, the normal form).
#include "capture/rule/rule.hpp"

#include "base/values.hpp"
#include "capture/json/jsonb_build.hpp"
#include "pg/compat.hpp"

extern "C" {
#include "lib/stringinfo.h"
#include "utils/fmgrprotos.h"
#include "utils/numeric.h"
}

namespace outbox::capture {

namespace {

// The kinds of JSON that a key takes.
enum Accepts : std::uint8_t {
    null = 1 << 0,
    string = 1 << 1,
    array = 1 << 2, // of strings, at least one
    empty_array = 1 << 3,
    object = 1 << 4, // of strings
    boolean = 1 << 5,
    size = 1 << 6,   // a positive integer
    number = 1 << 7, // taken as its text
};

// What the strings are; of an object, its keys may be columns, too.
enum class Holds : std::uint8_t { text, columns, columns_as_keys };

struct Shape {
    std::uint8_t accepts;
    Holds holds;
    const char *expectation;
    const char *choices[3]; // of a string; the first is the default. None: any string that is not empty
};

constexpr Shape a_string{string, Holds::text, "It takes a string that is not empty.", {}};
constexpr Shape string_or_null{string | null, Holds::text, "It takes a string that is not empty, or null.", {}};
constexpr Shape settings_or_null{
    string | array | null, Holds::text, "It takes the name of a setting, an array of such names, or null.", {}};
constexpr Shape version{
    string | number | null, Holds::text, "It takes a string that is not empty, a number, or null.", {}};
constexpr Shape sql_or_null{string | null, Holds::text, "It takes SQL as a string, or null.", {}};
constexpr Shape sql_by_name{object | null,
                            Holds::text,
                            "It takes an object of SQL strings by name, such as {\"total\": \"...\"}, or null.",
                            {}};
constexpr Shape column_or_null{string | null, Holds::columns, "It takes the name of a column, or null.", {}};
constexpr Shape columns{
    string | array, Holds::columns, "It takes the name of a column, or an array of names of columns.", {}};
constexpr Shape columns_or_null{
    string | array | null, Holds::columns, "It takes the name of a column, an array of names of columns, or null.", {}};
constexpr Shape column_list{array | null, Holds::columns, "It takes an array of names of columns, or null.", {}};
constexpr Shape column_list_or_empty{
    array | empty_array | null, Holds::columns, "It takes an array of names of columns, or null.", {}};
constexpr Shape lock_timing{
    boolean | string | null, Holds::text, "It takes \"commit\", true, false or null.", {"commit"}};
constexpr Shape flag{boolean | null, Holds::text, "It takes true or false.", {}};
constexpr Shape size_or_null{size | null, Holds::text, "It takes a number of bytes from 1 to 1073741823, or null.", {}};
constexpr Shape mask_by_column{
    object | null,
    Holds::columns_as_keys,
    "It takes an object such as {\"email\": \"sha256\"}, or null; the ways to mask a column are "
    "null, redact and sha256.",
    {"null", "redact", "sha256"}};
constexpr Shape contract_level{
    string | null, Holds::text, "It takes \"versioned\", \"compatible\" or null.", {"versioned", "compatible"}};
constexpr Shape number_style{string, Holds::text, "It takes \"number\" or \"string\".", {"number", "string"}};
constexpr Shape failure_policy{string, Holds::text, "It takes \"block\" or \"record\".", {"block", "record"}};
constexpr Shape oversize_policy{string, Holds::text, "It takes \"truncate\" or \"block\".", {"truncate", "block"}};

struct KeyDefinition {
    const char *name;
    Value Rule::*value;
    const Shape *shape;
};

// The keys "verbs", "coalesce" and "lists" are handled separately.
constexpr KeyDefinition key_definitions[] = {
    {"entity", &Rule::entity, &a_string},
    {"prefix", &Rule::prefix, &a_string},
    {"variant", &Rule::variant, &sql_or_null},
    {"entity_id", &Rule::entity_id, &columns},
    {"ordering_key", &Rule::ordering_key, &columns_or_null},
    {"condition", &Rule::condition, &sql_or_null},
    {"columns", &Rule::columns, &column_list},
    {"exclude", &Rule::exclude, &column_list_or_empty},
    {"include", &Rule::include, &column_list_or_empty},
    {"hidden", &Rule::hidden, &column_list_or_empty},
    {"watch", &Rule::watch, &column_list},
    {"ignore", &Rule::ignore, &column_list_or_empty},
    {"mask", &Rule::mask, &mask_by_column},
    {"numbers", &Rule::numbers, &number_style},
    {"soft_delete", &Rule::soft_delete, &column_or_null},
    {"workspace_id", &Rule::workspace_id, &column_or_null},
    {"project_id", &Rule::project_id, &column_or_null},
    {"initiator_id", &Rule::initiator_id, &columns_or_null},
    {"initiator_id_setting", &Rule::initiator_id_setting, &settings_or_null},
    {"initiator_type_setting", &Rule::initiator_type_setting, &settings_or_null},
    {"schema_version", &Rule::schema_version, &version},
    {"contract", &Rule::contract, &contract_level},
    {"enrich", &Rule::enrich, &sql_by_name},
    {"data_query", &Rule::data_query, &sql_or_null},
    {"previous_query", &Rule::previous_query, &sql_or_null},
    {"search_path", &Rule::search_path, &string_or_null},
    {"serialize", &Rule::serialize, &lock_timing},
    {"max_event_size", &Rule::max_event_size, &size_or_null},
    {"on_oversize", &Rule::on_oversize, &oversize_policy},
    {"on_failure", &Rule::on_failure, &failure_policy},
    {"excluded_changes", &Rule::excluded_changes, &flag},
};

struct ListKeyDefinition {
    const char *name;
    Value ListRule::*value;
    const Shape *shape;
    bool is_required;
};

constexpr ListKeyDefinition list_key_definitions[] = {
    {"table", &ListRule::table, &a_string, true},      {"key", &ListRule::key, &columns, true},
    {"value", &ListRule::value, &columns, true},       {"condition", &ListRule::condition, &sql_or_null, false},
    {"mask", &ListRule::mask, &mask_by_column, false},
};

constexpr const char *list_form =
    R"(A list is an object such as {"table": "order_lines", "key": "order_id", "value": ["sku", "quantity"]}. )"
    R"(It may also have a "condition" and a "mask".)";
constexpr std::size_t max_lists = 32;

constexpr const char *coalesce_key = "coalesce";
constexpr const char *lists_key = "lists";
constexpr const char *verbs_key = "verbs";
constexpr const char *operation_names[operation_count] = {"insert", "update", "delete", "truncate"};

bool takes(const Shape &shape, Accepts kind)
{
    return (shape.accepts & kind) != 0;
}

bool has_choices(const Shape &shape)
{
    return shape.choices[0] != nullptr;
}

const char *known_keys()
{
    StringInfoData list;
    initStringInfo(&list);
    for (const KeyDefinition &key : key_definitions)
        appendStringInfo(&list, "%s, ", key.name);
    return psprintf("Known keys: %s%s, %s, %s.", list.data, coalesce_key, lists_key, verbs_key);
}

const char *copy_string(const JsonbValue &value)
{
    return pnstrdup(value.val.string.val, value.val.string.len);
}

[[noreturn]] void refuse_value(const char *key, const char *hint)
{
    ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("value of rule key \"%s\" is not valid", key),
            errhint("%s", hint));
    pg_unreachable();
}

Value room_for(int count, bool named)
{
    Value value{.given = true};
    value.items = static_cast<const char **>(palloc(sizeof(char *) * std::max(count, 1)));
    if (named)
        value.names = static_cast<const char **>(palloc(sizeof(char *) * std::max(count, 1)));
    return value;
}

// The choice in its normal spelling; null: there is none.
const char *find_choice(const Shape &shape, const char *item)
{
    const auto *found = std::ranges::find_if(
        shape.choices, [&](const char *choice) { return choice != nullptr && is_keyword(item, choice); });
    return found == std::end(shape.choices) ? nullptr : *found;
}

// A non-empty JSON string, as the value's next item. JSON null stands for the choice "null".
void add_item(Value *value, const JsonbValue &json, const char *key, const Shape &shape)
{
    const char *item = json.type == jbvString ? copy_string(json) : "";
    if (has_choices(shape))
        item = find_choice(shape, json.type == jbvNull ? "null" : item);
    if (item == nullptr || *item == '\0')
        refuse_value(key, shape.expectation);
    value->items[value->count++] = item;
}

Value parse_array(JsonbContainer *json, const char *key, const Shape &shape)
{
    const int count = static_cast<int>(JsonContainerSize(json));
    if (count == 0 && !takes(shape, empty_array))
        refuse_value(key, shape.expectation);

    const char *item = shape.holds == Holds::columns ? "column" : "setting";
    Value value = room_for(count, false);
    for (int i = 0; i < count; i++) {
        add_item(&value, *getIthJsonbValueFromContainer(json, i), key, shape);
        for (int earlier = 0; earlier < i; earlier++)
            if (strcmp(value.items[earlier], value.items[i]) == 0)
                ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                        errmsg("rule key \"%s\" names %s \"%s\" twice", key, item, value.items[i]),
                        errhint("Name each %s once.", item));
    }
    return value;
}

// Calls visit(name, value) for each member.
template <typename F>
void for_each_member(JsonbContainer *object, F &&visit)
{
    JsonbValue name;
    JsonbValue value;
    JsonbIterator *iterator = JsonbIteratorInit(object);
    (void)JsonbIteratorNext(&iterator, &name, false);
    while (JsonbIteratorNext(&iterator, &name, true) == WJB_KEY) {
        (void)JsonbIteratorNext(&iterator, &value, true);
        visit(copy_string(name), value);
    }
}

bool is_object(const JsonbValue &json)
{
    return json.type == jbvBinary && JsonContainerIsObject(json.val.binary.data);
}

void check_member_name(const char *key, const char *name)
{
    if (*name == '\0' || strlen(name) >= NAMEDATALEN)
        refuse_value(key, "Its names have 1 to 63 bytes.");
}

Value parse_object(JsonbContainer *json, const char *key, const Shape &shape)
{
    const int count = static_cast<int>(JsonContainerSize(json));
    Value value = room_for(count, true);
    for_each_member(json, [&](const char *name, const JsonbValue &item) {
        check_member_name(key, name);
        value.names[value.count] = name;
        add_item(&value, item, psprintf("%s.%s", key, name), shape);
    });
    return value;
}

const char *scalar_text(const JsonbValue &json)
{
    if (json.type == jbvNumeric)
        return DatumGetCString(DirectFunctionCall1(numeric_out, NumericGetDatum(json.val.numeric)));
    if (json.type == jbvBool)
        return json.val.boolean ? "true" : "false";
    return json.type == jbvString ? copy_string(json) : "";
}

Value parse_size(const JsonbValue &json, const char *key, const Shape &shape)
{
    constexpr int largest = 1024 * 1024 * 1024 - 1; // of any value
    const auto bytes = parse_quantity(scalar_text(json), "bytes");
    if (bytes < 1 || bytes > largest)
        refuse_value(key, shape.expectation);
    return single_value(psprintf("%d", static_cast<int>(*bytes)));
}

Value parse_value(const JsonbValue &json, const char *key, const Shape &shape)
{
    if (json.type == jbvNull && takes(shape, null))
        return Value{.given = true};
    if (const auto truth = parse_boolean(scalar_text(json)); truth && takes(shape, boolean))
        return single_value(*truth ? "true" : "false");
    if (takes(shape, size))
        return parse_size(json, key, shape);
    if (json.type == jbvNumeric && takes(shape, number))
        return single_value(scalar_text(json));
    if (json.type == jbvString && (takes(shape, string) || takes(shape, array))) {
        Value value = room_for(1, false);
        add_item(&value, json, key, shape);
        return value;
    }
    if (is_object(json) && takes(shape, object))
        return parse_object(json.val.binary.data, key, shape);
    if (json.type == jbvBinary && JsonContainerIsArray(json.val.binary.data) && takes(shape, array))
        return parse_array(json.val.binary.data, key, shape);
    refuse_value(key, shape.expectation);
}

void parse_verbs(const JsonbValue &json, Rule *rule)
{
    if (!is_object(json))
        refuse_value(verbs_key, "It takes an object, such as {\"insert\": \"added\", \"update\": null}.");

    for_each_member(json.val.binary.data, [&](const char *name, const JsonbValue &verb) {
        const auto *known = std::find_if(std::begin(operation_names), std::end(operation_names),
                                         [&](const char *operation) { return is_keyword(name, operation); });
        if (known == std::end(operation_names))
            ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                    errmsg("rule key \"verbs\" has no operation \"%s\"", name),
                    errhint("Known operations: insert, update, delete, truncate."));
        rule->verbs[known - operation_names] = parse_value(verb, psprintf("verbs.%s", name), string_or_null);
    });
}

ListRule parse_list(const char *name, const JsonbValue &json)
{
    check_member_name(lists_key, name);
    const char *path = psprintf("%s.%s", lists_key, name);
    if (!is_object(json))
        refuse_value(path, list_form);
    ListRule list{.name = name};
    for_each_member(json.val.binary.data, [&](const char *key, const JsonbValue &value) {
        const auto *known = std::ranges::find(list_key_definitions, std::string_view(key), &ListKeyDefinition::name);
        if (known == std::end(list_key_definitions))
            ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("unknown rule key \"%s.%s\"", path, key),
                    errhint("%s", list_form));
        list.*known->value = parse_value(value, psprintf("%s.%s", path, key), *known->shape);
        list.has_objects |= known->value == &ListRule::value && value.type == jbvBinary;
    });
    for (const ListKeyDefinition &key : list_key_definitions)
        if (key.is_required && !(list.*key.value).given)
            ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                    errmsg("list \"%s\" needs the key \"%s\"", name, key.name), errhint("%s", list_form));
    return list;
}

std::span<ListRule> parse_lists(const JsonbValue &json)
{
    if (json.type == jbvNull)
        return {};
    if (!is_object(json) || JsonContainerSize(json.val.binary.data) > max_lists)
        refuse_value(lists_key, psprintf("It takes an object of at most %zu lists by name. %s", max_lists, list_form));
    auto *lists = static_cast<ListRule *>(palloc(sizeof(ListRule) * JsonContainerSize(json.val.binary.data)));
    std::size_t count = 0;
    for_each_member(json.val.binary.data,
                    [&](const char *name, const JsonbValue &list) { lists[count++] = parse_list(name, list); });
    return {lists, count};
}

void parse_key(const char *name, const JsonbValue &json, Rule *rule)
{
    if (strcmp(name, coalesce_key) == 0) {
        rule->coalesce = parse_value(json, name, flag);
        return;
    }
    if (strcmp(name, lists_key) == 0) {
        rule->lists = parse_lists(json);
        return;
    }
    if (strcmp(name, verbs_key) == 0) {
        parse_verbs(json, rule);
        return;
    }
    for (const KeyDefinition &key : key_definitions) {
        if (strcmp(name, key.name) == 0) {
            rule->*key.value = parse_value(json, key.name, *key.shape);
            return;
        }
    }
    ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("unknown rule key \"%s\"", name),
            errhint("%s", known_keys()));
}

void refuse_contradictions(const Rule &rule)
{
    if (rule.columns.count > 0 && rule.exclude.count > 0)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("a rule takes \"columns\" or \"exclude\", not both"),
                errhint("List either the columns to capture or the columns to omit, and set the other key to null."));

    if (rule.contract.count > 0 && rule.schema_version.count > 0)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("a rule takes \"contract\" or \"schema_version\", not both"),
                errhint("A contract numbers its versions automatically. Set \"schema_version\" to null."));

    for (int i = 0; i < rule.ignore.count; i++)
        if (rule.watch.has(rule.ignore.items[i]))
            ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                    errmsg("column \"%s\" is in both \"watch\" and \"ignore\"", rule.ignore.items[i]),
                    errhint("Remove it from one of the two keys."));

    if (rule.excluded_changes.is("true") && rule.watch.count == 0)
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("rule key \"excluded_changes\" requires \"watch\""),
                errdetail("An excluded column is compared only if it is watched."),
                errhint("List all columns whose change should produce an event in \"watch\", also the excluded ones."));

    const auto not_captured = [&](Operation operation) {
        return rule.verb(operation).given && rule.verb(operation).count == 0;
    };
    if (not_captured(Operation::insert) && not_captured(Operation::update) && not_captured(Operation::remove))
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("rule must capture insert, update or delete"),
                errdetail("Its verbs for insert, update and delete are all null."),
                errhint("Omit a verb to use its default, or stop capturing with outbox.untrack()."));

    if (rule.data_query.count > 0 && (rule.enrich.count > 0 || rule.mask.count > 0))
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("a rule takes \"data_query\" or \"%s\", not both", rule.enrich.count > 0 ? "enrich" : "mask"),
                errhint("Add or mask the fields in the query."));
}

void refuse_unfit_for_coalescing(const Rule &rule)
{
    if (rule.coalesce.is("false"))
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("a rule with \"lists\" always coalesces"),
                errhint("Leave \"coalesce\" out, or set \"lists\" to null."));
    if (rule.serialize.count > 0 && !rule.serialize.is("commit"))
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("a coalescing rule cannot take \"serialize\": %s", rule.serialize.text()),
                errdetail("It builds its events at commit."), errhint("Set \"serialize\" to null."));
    if (!rule.lists.empty() && (rule.data_query.count > 0 || rule.previous_query.count > 0))
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("a rule takes \"lists\" or \"%s\", not both",
                       rule.data_query.count > 0 ? "data_query" : "previous_query"),
                errhint("Add further fields with \"enrich\"."));
}

// What does not depend on the table.
void complete_choices(Rule *rule)
{
    for (const KeyDefinition &key : key_definitions)
        if (!(rule->*key.value).given && has_choices(*key.shape) && !takes(*key.shape, null))
            rule->*key.value = single_value(key.shape->choices[0]);
}

void push_item(pg::compat::JsonbState *state, JsonbIteratorToken token, const Shape &shape, const char *item)
{
    JsonbValue value;
    if (takes(shape, boolean) && find_choice(shape, item) == nullptr) {
        value.type = jbvBool;
        value.val.boolean = strcmp(item, "true") == 0;
        pushJsonbValue(state, token, &value);
    } else if (takes(shape, size)) {
        value.type = jbvNumeric;
        value.val.numeric = DatumGetNumeric(
            DirectFunctionCall3(numeric_in, CStringGetDatum(item), ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1)));
        pushJsonbValue(state, token, &value);
    } else {
        push_string(state, token, item);
    }
}

void push_value(pg::compat::JsonbState *state, const Shape &shape, const Value &value)
{
    if (value.count == 0) {
        push_null(state);
    } else if (value.names != nullptr) {
        pushJsonbValue(state, WJB_BEGIN_OBJECT, nullptr);
        for (int i = 0; i < value.count; i++) {
            push_string(state, WJB_KEY, value.names[i]);
            push_item(state, WJB_VALUE, shape, value.items[i]);
        }
        pushJsonbValue(state, WJB_END_OBJECT, nullptr);
    } else if (value.count == 1 && (shape.accepts & (string | boolean | size)) != 0) {
        push_item(state, WJB_VALUE, shape, value.items[0]);
    } else {
        pushJsonbValue(state, WJB_BEGIN_ARRAY, nullptr);
        for (int i = 0; i < value.count; i++)
            push_item(state, WJB_ELEM, shape, value.items[i]);
        pushJsonbValue(state, WJB_END_ARRAY, nullptr);
    }
}

void push_lists(pg::compat::JsonbState *state, std::span<const ListRule> lists)
{
    pushJsonbValue(state, WJB_BEGIN_OBJECT, nullptr);
    for (const ListRule &list : lists) {
        push_string(state, WJB_KEY, list.name);
        pushJsonbValue(state, WJB_BEGIN_OBJECT, nullptr);
        for (const ListKeyDefinition &key : list_key_definitions) {
            if ((list.*key.value).count == 0)
                continue;
            push_string(state, WJB_KEY, key.name);
            push_value(state, key.value == &ListRule::value && list.has_objects ? column_list : *key.shape,
                       list.*key.value);
        }
        pushJsonbValue(state, WJB_END_OBJECT, nullptr);
    }
    pushJsonbValue(state, WJB_END_OBJECT, nullptr);
}

} // namespace

Value single_value(const char *item)
{
    Value value = room_for(1, false);
    value.items[value.count++] = item;
    return value;
}

Value Value::with(const char *item) const
{
    return with(single_value(item));
}

Value Value::with(const Value &more) const
{
    Value all = room_for(count + more.count, false);
    for (const Value *part : {this, &more})
        for (const char *item : std::span(part->items, part->count))
            if (!all.has(item))
                all.items[all.count++] = item;
    return all;
}

Value Value::without(const char *name) const
{
    Value rest = room_for(count, names != nullptr);
    for (int i = 0; i < count; i++) {
        if (strcmp(names != nullptr ? names[i] : items[i], name) == 0)
            continue;
        if (names != nullptr)
            rest.names[rest.count] = names[i];
        rest.items[rest.count++] = items[i];
    }
    return rest;
}

Rule parse_rule(Jsonb *json)
{
    if (!JB_ROOT_IS_OBJECT(json))
        ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("a rule must be a JSON object"),
                errhint("%s", known_keys()));

    Rule rule{};
    for_each_member(&json->root, [&](const char *name, const JsonbValue &value) { parse_key(name, value, &rule); });
    complete_choices(&rule);
    refuse_contradictions(rule);
    if (rule.coalesces())
        refuse_unfit_for_coalescing(rule);
    return rule;
}

Jsonb *rule_to_jsonb(const Rule &rule, bool only_given)
{
    pg::compat::JsonbState state{};
    pushJsonbValue(&state, WJB_BEGIN_OBJECT, nullptr);
    for (const KeyDefinition &key : key_definitions) {
        const Value &value = rule.*key.value;
        const bool is_unused = key.shape == &flag
                                   ? !value.is("true")
                                   : (&value == &rule.include || &value == &rule.hidden) && value.count == 0;
        if ((only_given && !value.given) || is_unused)
            continue;
        push_string(&state, WJB_KEY, key.name);
        push_value(&state, *key.shape, value);
    }
    if (rule.coalesces() || rule.coalesce.is("false")) {
        push_string(&state, WJB_KEY, coalesce_key);
        push_value(&state, flag, single_value(rule.coalesces() ? "true" : "false"));
    }
    if (!rule.lists.empty()) {
        push_string(&state, WJB_KEY, lists_key);
        push_lists(&state, rule.lists);
    }
    push_string(&state, WJB_KEY, verbs_key);
    pushJsonbValue(&state, WJB_BEGIN_OBJECT, nullptr);
    for (int i = 0; i < operation_count; i++) {
        if (only_given && !rule.verbs[i].given)
            continue;
        push_string(&state, WJB_KEY, operation_names[i]);
        push_value(&state, string_or_null, rule.verbs[i]);
    }
    pushJsonbValue(&state, WJB_END_OBJECT, nullptr);
    return pg::compat::finish_jsonb_object(&state);
}

int column_keys(const Rule &rule, ColumnKey *keys)
{
    int count = 0;
    for (const KeyDefinition &key : key_definitions) {
        const Value &value = rule.*key.value;
        if (key.shape->holds != Holds::text)
            keys[count++] = ColumnKey{.name = key.name,
                                      .count = value.count,
                                      .columns = key.shape->holds == Holds::columns ? value.items : value.names,
                                      .value = key.value};
    }
    Assert(count == column_key_count);
    return count;
}

} // namespace outbox::capture

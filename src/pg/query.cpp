#include "pg/nested_settings.hpp"
#include "pg/option_limits.hpp"
#include "pg/temporary_memory.hpp"
#include "pg/typed_query.hpp"

#include <map>

extern "C" {
#include "commands/trigger.h"
#include "executor/spi.h"
#include "funcapi.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/jsonb.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"
}

namespace outbox::pg {

namespace {

bool in_callers_snapshot = false;
int keepers_of_plans = 0;

constexpr int64 postgres_epoch = int64{POSTGRES_EPOCH_JDATE - UNIX_EPOCH_JDATE} * USECS_PER_DAY;

// The result as the guarded part leaves it: palloc'd in the caller's memory context, row after row.
struct RawResult {
    char **values; // null: SQL null
    std::size_t rows;
    std::size_t columns;
    std::uint64_t changed;
};

void check_columns(TupleDesc descriptor, std::span<const Oid> types)
{
    for (int i = 0; i < std::ssize(types); ++i)
        if (descriptor->natts != std::ssize(types) ||
            (types[i] != TEXTOID && types[i] != SPI_gettypeid(descriptor, i + 1)))
            elog(ERROR, "query does not return the expected type in column %d", i + 1);
}

char *unix_microseconds(HeapTuple row, TupleDesc descriptor, int column)
{
    bool is_null = false;
    const Datum time = SPI_getbinval(row, descriptor, column, &is_null);
    return is_null ? nullptr
                   : psprintf(INT64_FORMAT,
                              std::min(DatumGetTimestampTz(time), PG_INT64_MAX - postgres_epoch) + postgres_epoch);
}

Datum datum_of(const Argument &argument, std::int64_t element)
{
    switch (argument.type) {
    case TEXTOID:
        return PointerGetDatum(argument.texts.data() + element);
    case INT8OID:
    case TIMESTAMPTZOID:
        return Int64GetDatum(element);
    case OIDOID:
        return ObjectIdGetDatum(static_cast<Oid>(element));
    default:
        return Int32GetDatum(static_cast<int32>(element));
    }
}

Datum array_of(const Argument &argument)
{
    int count = static_cast<int>(argument.elements.size());
    auto *values = static_cast<Datum *>(palloc0(sizeof(Datum) * count));
    auto *nulls = static_cast<bool *>(palloc(count));
    for (int i = 0; i < count; ++i) {
        const std::optional<std::int64_t> element = argument.elements[i];
        nulls[i] = !element;
        if (element)
            values[i] = datum_of(argument, *element);
    }
    int16 length = 0;
    bool by_value = false;
    char alignment = 0;
    int first_index = 1;
    get_typlenbyvalalign(argument.type, &length, &by_value, &alignment);
    return PointerGetDatum(
        construct_md_array(values, nulls, 1, &count, &first_index, argument.type, length, by_value, alignment));
}

// kept: where the plan is kept; null: it is not. columns: the expected types, if any.
RawResult run(const char *statement, SPIPlanPtr *kept, const Arguments &arguments, std::span<const Oid> columns,
              MemoryContext result_context)
{
    const int count = static_cast<int>(arguments.size());
    auto *types = static_cast<Oid *>(palloc0(sizeof(Oid) * (count + 1)));
    auto *values = static_cast<Datum *>(palloc0(sizeof(Datum) * (count + 1)));
    auto *nulls = static_cast<char *>(palloc0(count + 1));
    for (int i = 0; i < count; ++i) {
        const Argument &argument = arguments[i];
        types[i] = argument.is_array ? get_array_type(argument.type) : argument.type;
        if (kept != nullptr && *kept != nullptr && types[i] != SPI_getargtypeid(*kept, i))
            elog(ERROR, "query was planned with another type of argument %d", i + 1);
        nulls[i] = ' ';
        if (argument.is_array)
            values[i] = array_of(argument);
        else if (const std::optional<std::int64_t> element = argument.elements.front())
            values[i] = datum_of(argument, *element);
        else
            nulls[i] = 'n';
    }

    const int nest_level = enter_own_statement();
    SPI_connect();
    PushActiveSnapshot(in_callers_snapshot ? GetActiveSnapshot() : GetTransactionSnapshot());
    if (kept != nullptr && *kept == nullptr)
        *kept = kept_plan(statement, count, types);
    const int code = kept != nullptr
                         ? SPI_execute_plan(*kept, values, nulls, in_callers_snapshot, 0)
                         : SPI_execute_with_args(statement, count, types, values, nulls, in_callers_snapshot, 0);
    if (code < 0)
        elog(ERROR, "SPI_execute_with_args failed: %s", SPI_result_code_string(code));

    RawResult result{};
    result.changed = SPI_processed;
    if (SPI_tuptable != nullptr) {
        MemoryContext spi_context = MemoryContextSwitchTo(result_context);
        TupleDesc descriptor = SPI_tuptable->tupdesc;
        check_columns(descriptor, columns);
        result.rows = SPI_processed;
        result.columns = static_cast<std::size_t>(descriptor->natts);
        result.values = static_cast<char **>(palloc0(sizeof(char *) * (result.rows * result.columns + 1)));
        for (std::size_t row = 0; row < result.rows; ++row)
            for (std::size_t column = 0; column < result.columns; ++column)
                result.values[row * result.columns + column] =
                    (!columns.empty() && columns[column] == TIMESTAMPTZOID ? unix_microseconds : SPI_getvalue)(
                        SPI_tuptable->vals[row], descriptor, static_cast<int>(column) + 1);
        MemoryContextSwitchTo(spi_context);
    }
    PopActiveSnapshot();
    SPI_finish();
    leave_own_statement(nest_level);
    return result;
}

SPIPlanPtr *place_for_plan(const char *statement, const Arguments &arguments)
{
    static std::map<std::string, SPIPlanPtr> plans;
    std::string key = statement;
    for (const Argument &argument : arguments)
        key.append(argument.is_array ? " []" : " ").append(std::to_string(argument.type));
    return &plans[key];
}

RawResult run(const char *statement, SPIPlanPtr *kept, const Arguments &arguments, std::span<const Oid> columns = {})
{
    MemoryContext context = CurrentMemoryContext;
    if (kept != nullptr || keepers_of_plans == 0)
        return call([&] { return run(statement, kept, arguments, columns, context); });
    kept = place_for_plan(statement, arguments);
    return call([&] {
        const int nest_level = NewGUCNestLevel();
        set_nested({{"enable_seqscan", "off"}, {"jit", "off"}}); // the plan outlives the size of its table
        const RawResult result = run(statement, kept, arguments, columns, context);
        AtEOXact_GUC(true, nest_level);
        return result;
    });
}

std::vector<Row> rows_of(const RawResult &raw)
{
    std::vector<Row> rows(raw.rows, Row(raw.columns));
    for (std::size_t row = 0; row < raw.rows; ++row)
        for (std::size_t column = 0; column < raw.columns; ++column)
            if (const char *value = raw.values[row * raw.columns + column])
                rows[row][column] = value;
    return rows;
}

} // namespace

SPIPlanPtr kept_plan(const char *statement, int count, const Oid *types, int cursor_options)
{
    SPIPlanPtr plan = SPI_prepare_cursor(statement, count, const_cast<Oid *>(types), cursor_options);
    if (plan == nullptr || SPI_keepplan(plan) != 0)
        elog(ERROR, "SPI_prepare failed: %s", SPI_result_code_string(SPI_result));
    return plan;
}

int enter_own_statement()
{
    if (SessionReplicationRole != SESSION_REPLICATION_ROLE_REPLICA)
        return 0;
    const int nest_level = NewGUCNestLevel();
    (void)set_config_option("session_replication_role", "origin", PGC_SUSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0,
                            false);
    return nest_level;
}

void leave_own_statement(int nest_level)
{
    if (nest_level != 0)
        AtEOXact_GUC(true, nest_level);
}

std::vector<Row> query(const std::string &statement, const std::vector<Value> &arguments)
{
    return rows_of(run(statement.c_str(), nullptr, Arguments(arguments.begin(), arguments.end())));
}

std::vector<Row> detail::run_typed(const char *statement, SPIPlanPtr *plan, const Arguments &arguments,
                                   std::span<const Oid> columns)
{
    return in_temporary_memory([&] { return rows_of(run(statement, plan, arguments, columns)); });
}

// A text ends at its first null byte, as in the server.
void Argument::append(std::string_view value)
{
    value = value.substr(0, value.find('\0'));
    if (!AllocSizeIsValid(VARHDRSZ + value.size()))
        throw Error("an argument of a query is too long", ERRCODE_PROGRAM_LIMIT_EXCEEDED);
    const std::size_t offset = INTALIGN(texts.size());
    texts.resize(offset + VARHDRSZ);
    SET_VARSIZE(&texts[offset], VARHDRSZ + value.size());
    texts.insert(texts.end(), value.begin(), value.end());
    add(TEXTOID, static_cast<std::int64_t>(offset));
}

void Argument::append(Time value)
{
    if (value == Time{})
        elements.emplace_back();
    else
        add(TIMESTAMPTZOID, std::max<int64>(value.time_since_epoch().count(), 0) - postgres_epoch);
}

void Argument::add(Oid of_type, std::int64_t element)
{
    if (of_type != type)
        throw Error("an array for a query mixes types", ERRCODE_INTERNAL_ERROR);
    elements.emplace_back(element);
}

std::string array_text(const std::vector<std::string_view> &elements)
{
    std::string text = "{";
    for (const std::string_view element : elements) {
        text.append(text.size() > 1 ? ",\"" : "\"");
        for (const char c : element)
            text.append(c == '"' || c == '\\' ? "\\" : "").push_back(c);
        text.push_back('"');
    }
    return text + "}";
}

std::string array_text(const std::vector<std::int64_t> &elements)
{
    std::string text = "{";
    for (const std::int64_t element : elements)
        text.append(text.size() > 1 ? "," : "").append(std::to_string(element));
    return text + "}";
}

std::int64_t detail::parse_integer(const Value &text)
{
    return std::stoll(text.value());
}

void detail::parse(Value &text, bool &value)
{
    value = text.value() == "t";
}

void detail::parse(Value &text, std::string &value)
{
    value = std::move(text).value();
}

void detail::parse(Value &text, Time &value)
{
    value = text ? Time(Time::duration(parse_integer(text))) : Time{};
}

void detail::parse(Value &text, Value &value)
{
    value = std::move(text);
}

std::int64_t change(const std::string &statement, const Arguments &arguments)
{
    return static_cast<std::int64_t>(run(statement.c_str(), nullptr, arguments).changed);
}

Datum jsonb_result(const std::string &json)
{
    return call([&] { return DirectFunctionCall1(jsonb_in, CStringGetDatum(json.c_str())); });
}

void store_row(FunctionCallInfo fcinfo, const Row &row)
{
    std::vector<const char *> texts;
    texts.reserve(row.size());
    for (const Value &value : row)
        texts.push_back(value ? value->c_str() : nullptr);
    call([&] {
        auto *result = reinterpret_cast<ReturnSetInfo *>(fcinfo->resultinfo);
        AttInMetadata *types = TupleDescGetAttInMetadata(result->setDesc);
        tuplestore_puttuple(result->setResult, BuildTupleFromCStrings(types, const_cast<char **>(texts.data())));
    });
}

KeptPlans::KeptPlans()
{
    ++keepers_of_plans;
}
KeptPlans::~KeptPlans()
{
    --keepers_of_plans;
}

CallersSnapshot::CallersSnapshot()
{
    in_callers_snapshot = true;
}
CallersSnapshot::~CallersSnapshot()
{
    in_callers_snapshot = false;
}

std::string text_argument(FunctionCallInfo fcinfo, int number)
{
    return call([&] { return text_to_cstring(PG_GETARG_TEXT_PP(number)); });
}

std::string jsonb_argument(FunctionCallInfo fcinfo, int number)
{
    return call([&] {
        Jsonb *value = limited_jsonb(fcinfo, number, max_option_values);
        return JsonbToCString(nullptr, &value->root, VARSIZE(value));
    });
}

std::string interval_argument(FunctionCallInfo fcinfo, int number)
{
    return call([&] { return DatumGetCString(DirectFunctionCall1(interval_out, PG_GETARG_DATUM(number))); });
}

} // namespace outbox::pg

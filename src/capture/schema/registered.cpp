#include "capture/schema/registered.hpp"

#include "capture/schema/validator.hpp"
#include "capture/rule/schema_history.hpp"
#include "pg/attempt.hpp"
#include "pg/encoding.hpp"
#include "pg/guard.hpp"
#include "pg/jsonb_size.hpp"
#include "pg/modules.hpp"
#include "pg/text_view.hpp"

#include <map>

extern "C" {
#include "catalog/pg_collation.h"
#include "mb/pg_wchar.h"
#include "utils/fmgrprotos.h"
#include "utils/inval.h"
#include "utils/memutils.h"
}

OUTBOX_SQL_FUNCTION(outbox_check_schema)

namespace outbox::capture {

namespace {

using schema::Validator;

const char *from_utf8(const std::string &text)
{
    return pstrdup(pg_any_to_server(text.c_str(), static_cast<int>(text.size()), PG_UTF8));
}

// The server's regular expressions check their stack, and can be cancelled.
bool matches(const std::string &pattern, const std::string &text)
{
    return pg::call([&] {
        MemoryContext memory = AllocSetContextCreate(CurrentMemoryContext, "outbox pattern", ALLOCSET_SMALL_SIZES);
        MemoryContext caller = MemoryContextSwitchTo(memory);
        const Datum result = DirectFunctionCall2Coll(textregexeq, C_COLLATION_OID, CStringGetTextDatum(from_utf8(text)),
                                                     CStringGetTextDatum(from_utf8(pattern)));
        MemoryContextSwitchTo(caller);
        MemoryContextDelete(memory);
        return DatumGetBool(result);
    });
}

std::string pattern_problem(const std::string &pattern)
{
    const ErrorData *error = pg::call([&] {
        return pg::attempt([&] {
            (void)DirectFunctionCall2Coll(textregexeq, C_COLLATION_OID, CStringGetTextDatum(""),
                                          CStringGetTextDatum(from_utf8(pattern)));
        });
    });
    return error != nullptr ? error->message : "";
}

void check_interrupts()
{
    if (INTERRUPTS_PENDING_CONDITION())
        pg::call([] { CHECK_FOR_INTERRUPTS(); });
}

std::unique_ptr<Validator> compile(Jsonb *schema, bool is_registering)
{
    const auto create = reinterpret_cast<Validator::Factory>(pg::load_module("schema"));
    try {
        constexpr std::size_t limit = Validator::max_schema_kilobytes * 1024;
        if (pg::call([&] { return pg::least_text_size(schema, limit); }) > limit)
            throw std::invalid_argument("it is larger than " + std::to_string(Validator::max_schema_kilobytes) + " kB");
        const std::string_view json = pg::call([&] { return pg::to_utf8(JsonbToCString(nullptr, &schema->root, 0)); });
        return std::unique_ptr<Validator>(create(json, {matches, pattern_problem, check_interrupts, is_registering}));
    } catch (const pg::Error &) {
        throw;
    } catch (const std::exception &error) {
        const std::string reason = error.what();
        throw pg::Error(
            std::string("invalid schema: ") + pg::call([&] { return from_utf8(reason); }),
            ERRCODE_INVALID_PARAMETER_VALUE,
            "Use JSON Schema draft-07, 2019-09 or 2020-12. See docs/reference/event-schemas.md for the limits.");
    }
}

// Knows the registered event types, and compiles each schema at its first use.
class SchemaCache {
  public:
    struct Entry {
        int version = 0; // 0: not compiled yet
        std::unique_ptr<Validator> validator;
    };

    const Entry *find(Oid history, std::string_view event_type)
    {
        if (history != history_ || loaded_ != changes_)
            load(history);
        const auto found = entries_.find(event_type);
        if (found == entries_.end())
            return nullptr;
        if (found->second.version == 0) {
            const SchemaVersion newest = pg::call([&] { return newest_version("emit", found->first.c_str()); });
            found->second = {newest.version, newest.schema != nullptr ? compile(newest.schema, false) : nullptr};
        }
        return found->second.validator ? &found->second : nullptr;
    }

  private:
    static void invalidate(Datum self, Oid relation)
    {
        auto *cache = reinterpret_cast<SchemaCache *>(DatumGetPointer(self));
        cache->changes_ += !OidIsValid(relation) || relation == cache->history_ ? 1 : 0;
    }

    void load(Oid history)
    {
        if (!OidIsValid(std::exchange(history_, history)))
            CacheRegisterRelcacheCallback(invalidate, PointerGetDatum(this));
        const std::uint64_t changes = ++changes_;
        List *names = NIL;
        pg::call([&] { for_each_version("emit", [&](char *name, int, Datum) { names = lappend(names, name); }); });
        entries_.clear();
        for (int i = 0; i < list_length(names); i++)
            entries_.try_emplace(static_cast<char *>(list_nth(names, i)));
        loaded_ = changes;
    }

    Oid history_ = InvalidOid;
    std::uint64_t changes_ = 0;
    std::uint64_t loaded_ = 0;
    std::map<std::string, Entry, std::less<>> entries_;
};

} // namespace

void apply_registered_schema(log::NewEvent *event)
{
    static SchemaCache cache;
    const Oid history = pg::table_oid("schema_history");
    const auto *entry =
        OidIsValid(history) ? pg::entry([&] { return cache.find(history, pg::view_of(event->event_type)); }) : nullptr;
    if (entry == nullptr)
        return;
    const std::string_view payload = pg::to_utf8(pg::view_of(event->payload));
    const char *path = nullptr;
    const char *reason = nullptr;
    pg::entry([&] {
        if (const auto violation = entry->validator->validate(payload))
            pg::call([&] {
                path = from_utf8(violation->path);
                reason = from_utf8(violation->reason);
            });
    });
    if (path != nullptr)
        ereport(ERROR, errcode(ERRCODE_CHECK_VIOLATION),
                errmsg("payload of \"%s\" does not match its schema at %s", text_to_cstring(event->event_type), path),
                errdetail("%s", reason),
                errhint("outbox.event_schema() returns the schema, and outbox.register_schema() replaces it."));
    if (event->schema_version == nullptr)
        event->schema_version = SchemaVersion{entry->version}.as_text();
}

} // namespace outbox::capture

Datum outbox_check_schema(PG_FUNCTION_ARGS)
{
    using namespace outbox;
    if (Jsonb *schema = PG_ARGISNULL(0) ? nullptr : PG_GETARG_JSONB_P(0))
        pg::entry([&] {
            if (capture::compile(schema, true)->ignores_keywords())
                pg::warn(R"(draft-07 ignores the keywords beside "$ref")",
                         R"(To enforce them, add "$schema": "https://json-schema.org/draft/2020-12/schema".)");
        });
    CacheInvalidateRelcacheByRelid(pg::table_oid("schema_history"));
    PG_RETURN_VOID();
}

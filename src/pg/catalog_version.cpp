#include "pg/catalog_version.hpp"

#include "pg/extension.hpp"
#include "pg/guard.hpp"

namespace outbox::pg {

namespace {

// A version is recognized by a function without arguments that it has added. pg_extension has no catalog cache, and it
// has the new version number before the update script has run.
struct Version {
    const char *number;
    const char *first_function;
};
constexpr std::array versions{Version{"1.0", "capture"},
                              Version{"1.1", "guard_handler_role"},
                              Version{"1.2", "database_problems"},
                              Version{"1.3", "lanes_without_transform"},
                              Version{"1.4", "lost_trigger_problems"},
                              Version{"1.5", "queue_problems"},
                              Version{"1.6", "pull_entries"}};

const Version &describe(Catalog version)
{
    return versions.at(static_cast<std::size_t>(version));
}

} // namespace

bool has_catalog(Catalog version)
{
    const char *function = describe(version).first_function;
    return call([&] { return OidIsValid(function_oid(function)); });
}

void require_catalog(Catalog version, std::string_view needs)
{
    if (!has_catalog(version))
        throw Error(std::string(needs) + " version " + describe(version).number + " of the extension",
                    ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, "Run ALTER EXTENSION outbox_relay UPDATE.");
}

} // namespace outbox::pg

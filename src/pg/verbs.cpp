#include "pg/verbs.hpp"

#include "pg/catalog_version.hpp"

#include <array>

namespace outbox::pg {

namespace {

struct Names {
    const char *current;
    Catalog since;
    const char *older; // for a relay; that of a webhook or inbox ends with its kind
};
constexpr std::array names{Names{"resume_destination", Catalog::v1_3, "resume"},
                           Names{"retry_now", Catalog::v1_3, "retry"}, Names{"skip_event", Catalog::v1_3, "skip"},
                           Names{"resend", Catalog::v1_2, "redrive"}, Names{"discard_dead", Catalog::v1_2, "discard"}};

std::string name_of(const Names &verb, std::string_view kind)
{
    if (has_catalog(verb.since))
        return verb.current;
    if (kind == "pull")
        return "adopt"; // adopting its table again resumes it
    return kind == "relay" ? verb.older : std::string(verb.older).append("_").append(kind);
}

} // namespace

std::string function_for(Verb verb, std::string_view kind)
{
    return "outbox." + name_of(names.at(static_cast<std::size_t>(verb)), kind) + "()";
}

std::string hint_for_dead_letters(std::string_view kind)
{
    return "Use " + function_for(Verb::resend, kind) + " to send dead events again, or " +
           function_for(Verb::discard, kind) + " to delete them.";
}

} // namespace outbox::pg

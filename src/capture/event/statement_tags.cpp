#include "capture/event/statement_tags.hpp"

#include "capture/event/sql_comments.hpp"
#include "log/utf8.hpp"
#include "pg/compat.hpp"
#include "pg/text_view.hpp"

extern "C" {
#include "mb/pg_wchar.h"
#include "parser/analyze.h"
#include "tcop/pquery.h"
#include "tcop/tcopprot.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/memutils.h"
}

namespace outbox::capture {

namespace {

struct Tags {
    TagValue initiator; // in UTF-8
    TaggedTrace trace;
    const char *problem; // why the initiator is ignored, until the client has been warned
};

// Tags that expire with a memory context. The address of a query string cannot identify it: the next one often has the
// same.
struct ScopedTags {
    std::optional<Tags> tags;
    MemoryContextCallback expiry{};

    void keep(const Tags &value, MemoryContext scope)
    {
        tags = value;
        expiry.func = [](void *self) { static_cast<ScopedTags *>(self)->tags.reset(); };
        expiry.arg = this;
        MemoryContextRegisterResetCallback(scope, &expiry);
    }
};

ScopedTags of_message;
ScopedTags of_transaction;

// By the time of a write, standard_conforming_strings may differ from what its statement was parsed with. So these
// record the values that the session's query strings have met, also while tags are off.
bool has_parsed_standard_strings;
bool has_parsed_escape_strings;
post_parse_analyze_hook_type previous_analysis_hook;

// The further parameters depend on the server's version.
template <typename... Parameters>
void note_string_syntax(ParseState *state, Parameters... parameters)
{
    if (state->p_sourcetext == debug_query_string)
        (pg::compat::has_standard_strings() ? has_parsed_standard_strings : has_parsed_escape_strings) = true;
    if (previous_analysis_hook != nullptr)
        previous_analysis_hook(state, parameters...);
}

// If the session has used both syntaxes, both must find the same.
CommentTag tag_of_query(std::string_view sql, std::string_view name)
{
    if (!has_parsed_escape_strings)
        return find_comment_tag(sql, name, Backslash::literal);
    const CommentTag tag = find_comment_tag(sql, name, Backslash::escape);
    if (has_parsed_standard_strings && tag != find_comment_tag(sql, name, Backslash::literal))
        return {CommentTag::State::ambiguous, {}};
    return tag;
}

// Empty if it is invalid. Escapes stand for UTF-8, whereas the other characters have the database's encoding.
TagValue decoded_tag(std::string_view encoded)
{
    TagValue value{};
    if (encoded.size() > 3 * value.size())
        return {};
    const auto utf8 = decode_tag_value(log::to_utf8(encoded), std::span(value).first(value.size() - 1));
    const bool is_valid = utf8 && pg_verify_mbstr(PG_UTF8, utf8->data(), static_cast<int>(utf8->size()), true) &&
                          log::to_utf8(log::from_utf8(*utf8)) == *utf8;
    return is_valid ? value : TagValue{};
}

Tracestate decoded_tracestate(std::string_view encoded)
{
    std::array<char, std::size_t{32} * 514> buffer; // 32 members of the greatest size
    const auto state = decode_tag_value(encoded, buffer);
    return state && is_tracestate(*state) ? truncated_tracestate(*state) : Tracestate{};
}

Tags read_tags(std::string_view sql)
{
    Tags tags{};
    const CommentTag user = tag_of_query(sql, initiator_tag);
    tags.initiator = decoded_tag(user.value);
    if (user.state == CommentTag::State::malformed)
        tags.problem = "The comment does not have the sqlcommenter format.";
    else if (user.state == CommentTag::State::ambiguous)
        tags.problem =
            "The query string has several values for it, or depends on a change of standard_conforming_strings.";
    else if (!user.value.empty() && tags.initiator[0] == '\0')
        tags.problem = "The value must be URL-encoded UTF-8 of at most 255 bytes, with printable characters that the "
                       "database can store.";

    tags.trace.parent = decoded_tag(tag_of_query(sql, "traceparent").value);
    if (tags.trace.parent[0] != '\0')
        tags.trace.state = decoded_tracestate(tag_of_query(sql, "tracestate").value);
    return tags;
}

// The server resets MessageContext before each protocol message. Other processes than backends have no client.
Tags &message_tags()
{
    static Tags none;
    if (MyBackendType != B_BACKEND || debug_query_string == nullptr)
        return none;
    if (!of_message.tags)
        of_message.keep(read_tags(debug_query_string), MessageContext);
    return *of_message.tags;
}

// The portal in which the client's statement is running, if any. The loops and cursors of a function have their own.
const PortalData *client_portal()
{
    if (ActivePortal == nullptr || debug_query_string == nullptr)
        return nullptr;
    if (likely(ActivePortal->name[0] == '\0' && ActivePortal->status == PORTAL_ACTIVE))
        return ActivePortal; // this runs for every row, so the usual case needs no lookup
    if (const PortalData *unnamed = GetPortalByName(""); unnamed != nullptr && unnamed->status == PORTAL_ACTIVE)
        return unnamed;
    return strcmp(ActivePortal->sourceText, debug_query_string) == 0 ? ActivePortal : nullptr;
}

// Deferred triggers run at SET CONSTRAINTS, or at a commit, which follows the end of the client's portal.
bool is_in_statement()
{
    const PortalData *portal = client_portal();
    return portal != nullptr && portal->commandTag != CMDTAG_SET_CONSTRAINTS;
}

Tags &current_tags()
{
    if (is_in_statement())
        return message_tags();
    note_tags_of_write();
    return *of_transaction.tags;
}

bool check_initiator_tag(char **name, void **, GucSource)
{
    if (is_tag_name(*name))
        return true;
    GUC_check_errhint("Give the name of one tag, such as user_id.");
    return false;
}

} // namespace

text *tagged_initiator()
{
    if (const char *problem = std::exchange(message_tags().problem, nullptr))
        ereport(WARNING, errcode(ERRCODE_INVALID_PARAMETER_VALUE),
                errmsg("ignoring the tag \"%s\" in the statement's comment", initiator_tag), errdetail("%s", problem),
                errhint("Send one comment such as /*%s='7'*/. In Rails, set query_log_tags_format to :sqlcommenter.",
                        initiator_tag));
    const std::string_view id = log::from_utf8(current_tags().initiator.data());
    return id.empty() ? nullptr : cstring_to_text_with_len(id.data(), static_cast<int>(id.size()));
}

const TaggedTrace &tagged_trace()
{
    return current_tags().trace;
}

void note_tags_of_write()
{
    const Tags &tags = message_tags();
    if (!of_transaction.tags)
        return of_transaction.keep(tags, TopTransactionContext);
    // A COMMIT that names nobody contradicts nobody.
    if (tags.initiator != of_transaction.tags->initiator && (is_in_statement() || tags.initiator[0] != '\0'))
        of_transaction.tags->initiator = {};
    if (is_in_statement())
        of_transaction.tags->trace = tags.trace;
}

void add_tagged_initiator(log::NewEvent *event)
{
    if (reads_tags() && event->initiator_id == nullptr &&
        (event->initiator_type == nullptr || pg::view_of(event->initiator_type) == log::default_initiator_type))
        event->initiator_id = tagged_initiator();
}

// Not every role may set it, because a tag overrides the initiator columns that a table's owner may rely on.
void install_statement_tags()
{
    DefineCustomStringVariable("outbox_relay.initiator_tag",
                               "Sets the tag in a statement's comment that names the initiator of its events.",
                               "The trace context is then read from the comment too. An empty string ignores comments.",
                               &initiator_tag, "", PGC_SUSET, 0, check_initiator_tag, nullptr, nullptr);
    previous_analysis_hook = post_parse_analyze_hook;
    post_parse_analyze_hook = note_string_syntax;
}

} // namespace outbox::capture

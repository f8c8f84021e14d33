#include "capture/plan/omitted_values.hpp"

#include "pg/array.hpp"
#include "pg/compat.hpp"
#include "pg/text_view.hpp"

namespace outbox::capture {

namespace {

// A member of "data" or "previous_attributes". The views point into the payload.
struct PayloadMember {
    bool is_data;
    std::string_view name; // with its quotes
    std::string_view whole;
    bool is_omitted;
};

struct PayloadParts {
    pg::Vector<PayloadMember> members;
    std::string_view rest; // between "previous_attributes" and the last brace
};

// The payload starts with "data" and "previous_attributes". Only the lexer takes every value of the type json.
PayloadParts split_payload(std::string_view payload)
{
    PayloadParts parts;
    JsonLexContext *lexer = pg::compat::make_json_lexer(payload);
    std::string_view name;
    for (int depth = 0, ended = 0; ended < 2 && json_lex(lexer) == JSON_SUCCESS;) {
        const std::string_view token(lexer->token_start, lexer->token_terminator);
        if (depth == 2 && (token == "," || token == "}")) {
            if (!name.empty())
                parts.members.push_back({.is_data = ended == 0, .name = name, .whole = {name.data(), token.data()}});
            name = {};
            ended += token == "}" ? 1 : 0;
            parts.rest = {token.data() + 1, &payload.back()};
        } else if (depth == 2 && name.empty()) {
            name = token;
        }
        depth += (token == "{" || token == "[") - (token == "}" || token == "]");
    }
    return parts;
}

std::string_view name_in_key(std::string_view key)
{
    return key.substr(1, key.size() - 2);
}

bool has_key(const List *keys, std::string_view name)
{
    ListCell *cell = nullptr;
    foreach (cell, keys)
        if (name_in_key(static_cast<const char *>(lfirst(cell))) == name)
            return true;
    return false;
}

void write_view(StringInfo out, std::string_view bytes)
{
    append_bytes(out, bytes.data(), static_cast<int>(bytes.size()));
}

void write_kept(StringInfo out, const PayloadParts &parts, bool is_data)
{
    const int start = out->len;
    for (const PayloadMember &member : parts.members)
        if (member.is_data == is_data && !member.is_omitted) {
            write_view(out, out->len > start ? "," : "");
            write_view(out, member.whole);
        }
}

void write_omitted(StringInfo out, const PayloadParts &parts, const Omissions &omissions)
{
    pg::Vector<std::string_view> names;
    ListCell *cell = nullptr;
    foreach (cell, omissions.data)
        names.push_back(name_in_key(static_cast<const char *>(lfirst(cell))));
    for (const PayloadMember &member : parts.members)
        if (member.is_omitted)
            names.push_back(member.name);
    std::ranges::sort(names);
    for (const std::string_view &name : std::span(names.begin(), std::unique(names.begin(), names.end()))) {
        write_view(out, &name != names.begin() ? "," : "");
        write_view(out, name);
    }
}

text *write_shortened(const PayloadParts &parts, const Omissions &omissions, std::size_t size)
{
    StringInfoData out;
    start_text(&out, 0);
    write_view(&out, R"({"data":{)");
    write_kept(&out, parts, true);
    write_view(&out, R"(},"previous_attributes":{)");
    write_kept(&out, parts, false);
    write_view(&out, "}");
    write_view(&out, parts.rest);
    appendStringInfo(&out, R"(,"truncated":true,"size":%zu,"omitted":[)", size);
    write_omitted(&out, parts, omissions);
    write_view(&out, "]}");
    return finish_text(&out);
}

} // namespace

text *without_largest_values(const text *payload, const ColumnList &identity, const Omissions &omissions,
                             std::size_t size, std::size_t limit)
{
    const PayloadParts parts = split_payload(pg::view_of(payload));
    List *key_members = NIL;
    for (const Column &column : std::span(identity.columns, identity.count))
        key_members = lappend(key_members, const_cast<char *>(column.key));
    pg::Vector<std::pair<std::size_t, PayloadMember *>> candidates; // with their sizes
    for (PayloadMember &member : parts.members) {
        member.is_omitted = has_key(member.is_data ? omissions.data : omissions.previous, member.name);
        if (!member.is_omitted && !(member.is_data && has_key(key_members, member.name)))
            candidates.push_back({member.whole.size(), &member});
    }
    // Of two equal values, the old one goes first.
    std::ranges::sort(candidates, std::greater());

    text *whole = write_shortened(parts, omissions, size);
    std::size_t estimate = VARSIZE_ANY_EXHDR(whole);
    pfree(whole);
    for (const auto &[member_size, member] : candidates)
        if (estimate > limit) {
            member->is_omitted = true;
            estimate -= member_size - member->name.size() - 1; // its name moves to "omitted", with a comma
        }
    text *shortened = write_shortened(parts, omissions, size);
    return VARSIZE_ANY_EXHDR(shortened) <= limit ? shortened : nullptr;
}

} // namespace outbox::capture

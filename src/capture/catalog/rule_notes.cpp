#include "capture/catalog/rule_notes.hpp"

#include "capture/catalog/rule_names.hpp"
#include "pg/pending_update.hpp"

extern "C" {
#include "access/xact.h"
#include "catalog/pg_trigger.h"
#include "commands/comment.h"
#include "utils/builtins.h"
}

namespace outbox::capture {

namespace {

// Each line after it is one note.
constexpr const char *heading = "outbox_relay: former names of what this rule uses\n";

const char *comment_of(const StoredRule &stored)
{
    const char *comment = GetComment(stored.trigger.tgoid, TriggerRelationId, 0);
    return comment != nullptr ? comment : "";
}

void set_comment(const StoredRule &stored, const char *comment)
{
    pg::require_current_catalog();
    CreateComments(stored.trigger.tgoid, TriggerRelationId, 0, comment);
    CommandCounterIncrement();
    index_rules_of(stored.rule.table, OtherKeys::keep);
}

// Returns the line break before the note; null: there is no such note.
const char *find_note(const char *comment, const char *note)
{
    const char *notes = strstr(comment, heading);
    return notes != nullptr ? strstr(notes, psprintf("\n%s\n", note)) : nullptr;
}

} // namespace

const char *column_phrase(const char *column, const ListRule *list)
{
    const char *own = psprintf("column %s", quote_identifier(column));
    return list != nullptr ? psprintf("%s of list %s", own, quote_identifier(list->name)) : own;
}

const char *hidden_note(const char *column, const ListRule *list, const char *way)
{
    return psprintf("%s, hidden by %s", column_phrase(column, list), way);
}

bool has_note(const StoredRule &stored, const char *note)
{
    return has_note(comment_of(stored), note);
}

bool has_note(const char *comment, const char *note)
{
    return find_note(comment, note) != nullptr;
}

void add_note(const StoredRule &stored, const char *note)
{
    const char *comment = comment_of(stored);
    if (find_note(comment, note) != nullptr)
        return;
    if (strstr(comment, heading) == nullptr)
        comment = psprintf("%s%s%s", comment, comment[0] != '\0' ? "\n" : "", heading);
    set_comment(stored, psprintf("%s%s\n", comment, note));
}

bool remove_note(const StoredRule &stored, const char *note)
{
    const char *comment = comment_of(stored);
    const char *found = find_note(comment, note);
    if (found != nullptr)
        set_comment(stored, psprintf("%s%s", pnstrdup(comment, found - comment), found + 1 + strlen(note)));
    return found != nullptr;
}

} // namespace outbox::capture

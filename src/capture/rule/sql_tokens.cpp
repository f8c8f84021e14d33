#include "capture/rule/sql_tokens.hpp"

#include "pg/attempt.hpp"
#include "pg/compat.hpp"

extern "C" {
#include "parser/scanner.h"
}

namespace outbox::capture {

std::span<const Token> tokens_of(const char *sql)
{
    constexpr int identifier = 258; // IDENT, as parser/scanner.h guarantees
    auto *tokens = static_cast<Token *>(palloc(sizeof(Token) * strlen(sql)));
    std::size_t count = 0;
    (void)pg::attempt([&] {
        core_yy_extra_type state;
        core_yyscan_t scanner = scanner_init(sql, &state, &ScanKeywords, ScanKeywordTokens);
        pg::compat::scan_standard_strings(state);
        core_YYSTYPE value;
        int start = 0;
        while (const int kind = core_yylex(&value, &start, scanner)) {
            const char *text = state.scanbuf + start; // the scanner terminates the current token in its buffer
            Token token{.text = {sql + start, strlen(text)}};
            if (kind == identifier)
                token.name = value.str;
            else if (ScanKeywordLookup(text, &ScanKeywords) >= 0)
                token.name = value.keyword;
            tokens[count++] = token;
        }
        scanner_finish(scanner);
    });
    return {tokens, count};
}

const char *replace_token(const char *sql, const Token &token, const char *replacement)
{
    return psprintf("%s%s%s", pnstrdup(sql, token.text.data() - sql), replacement,
                    token.text.data() + token.text.size());
}

} // namespace outbox::capture

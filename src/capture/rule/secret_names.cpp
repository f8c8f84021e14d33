#include "capture/rule/secret_names.hpp"

#include "capture/rule/column_names.hpp"

extern "C" {
#include "catalog/pg_type.h"
#include "parser/parse_coerce.h"
#include "utils/lsyscache.h"
}

namespace outbox::capture {

namespace {

using NameParts = std::initializer_list<std::string_view>;

bool ends_with_any(std::string_view name, NameParts endings)
{
    return std::ranges::any_of(endings, [&](auto ending) { return name.ends_with(ending); });
}

bool contains_any(std::string_view name, NameParts parts)
{
    return std::ranges::any_of(parts, [&](auto part) { return name.find(part) != std::string_view::npos; });
}

bool has_secret_word(std::string_view words)
{
    return contains_any(words, {"_password_",
                                "_passwd_",
                                "_secret_",
                                "_token_",
                                "_cookie_",
                                "_credential_",
                                "_credentials_",
                                "_salt_",
                                "_otp_",
                                "_totp_",
                                "_api_key_",
                                "_access_key_",
                                "_private_key_",
                                "_signing_key_",
                                "_encryption_key_",
                                "_session_key_",
                                "_session_data_",
                                "_auth_code_",
                                "_authorization_code_",
                                "_code_verifier_",
                                "_backup_code",
                                "_recovery_code"}) &&
           !contains_any(words, {"_policy_"}) && !ends_with_any(words, {"_type_", "_method_", "_flow_", "_token_url_"});
}

// In a table such as "tokens", the secret has a name that means nothing by itself.
bool is_secret_by_table(std::string_view table, std::string_view words)
{
    if (contains_any(table,
                     {"token", "secret", "credential", "password", "session", "apikey", "accesskey", "totp", "oauth"}))
        return ends_with_any(words, {"_value_", "_key_", "_code_", "_hash_", "_digest_"}) || words == "_data_" ||
               words == "_parent_";
    return contains_any(table, {"config", "settings", "clientattributes"}) && words == "_value_";
}

} // namespace

std::string_view words_of(std::string_view name)
{
    StringInfo words = makeStringInfo();
    for (std::size_t i = 0; i < name.size(); i++) {
        if (i == 0 || (isupper(static_cast<unsigned char>(name[i])) != 0 &&
                       islower(static_cast<unsigned char>(name[i - 1])) != 0))
            appendStringInfoChar(words, '_');
        appendStringInfoChar(words, static_cast<char>(pg_ascii_tolower(name[i])));
    }
    appendStringInfoChar(words, '_');
    return words->data;
}

// "token_identifier" is a secret, and "token_count" is not, so a word inside the name counts only for text and bytes.
bool looks_secret(Oid table, const char *column)
{
    const Oid declared = get_atttype(table, get_attnum(table, column));
    if (!OidIsValid(declared))
        return false;
    const Oid element = get_base_element_type(declared);
    const Oid type = getBaseType(OidIsValid(element) ? element : declared);
    const TYPCATEGORY category = TypeCategory(type);
    if (category == TYPCATEGORY_BOOLEAN || category == TYPCATEGORY_DATETIME)
        return false;
    if (ends_with_any(letters_of(column), {"password", "passwd", "passwordhash", "passworddigest", "secret", "token",
                                           "apikey", "secretkey", "privatekey"}))
        return true;
    const bool is_text = category == TYPCATEGORY_STRING || type == BYTEAOID || type == JSONBOID || type == JSONOID;
    const std::string_view words = words_of(column);
    return (is_text && has_secret_word(words)) ||
           ((is_text || type == UUIDOID) && is_secret_by_table(letters_of(get_rel_name(table)), words));
}

} // namespace outbox::capture

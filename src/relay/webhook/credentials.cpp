#include "relay/webhook/credentials.hpp"

#include "transport/pem.hpp"
#include "relay/webhook/signature.hpp"
#include "relay/webhook/url.hpp"

namespace outbox::webhook {

using relay::OptionError;

namespace {

constexpr std::size_t max_auth_value = 16'384; // bytes
constexpr const char *auth_forms = R"(Give "token_url", "client_id" and "client_secret", or "certificate" and "key".)";

template <std::string Auth::*Member>
void set_auth_value(Auth &auth, const relay::Option &option)
{
    if (option.text.empty() || option.text.size() > max_auth_value)
        throw OptionError("\"" + option.key + "\" in option \"auth\" must have 1 to " + std::to_string(max_auth_value) +
                              " bytes",
                          auth_forms);
    auth.*Member = option.text;
}

void set_token_parameters(Auth &auth, const relay::Option &option)
{
    const auto require = [](bool condition, const std::string &problem) {
        if (!condition)
            throw OptionError(R"(invalid "parameters" in option "auth": )" + problem,
                              R"(For example: "parameters": {"resource": "https://api.example.com"}.)");
    };
    require(option.text.size() <= max_auth_value, "they are longer than " + std::to_string(max_auth_value) + " bytes");
    for (const relay::Option &item : option.items) {
        require(!item.key.empty() && url_component(item.key) == item.key,
                "a name must consist of letters, digits and -._~");
        require(item.key != "grant_type", "the grant_type is always client_credentials");
        require(!relay::is_one_of(item.key, {"audience", "client_id", "client_secret", "scope"}),
                item.key + " belongs directly in \"auth\"");
        require(!relay::is_one_of(item.json_type, {"array", "object"}), item.key + " must be a string");
        auth.parameters.emplace_back(item.key, item.text);
    }
}

constexpr relay::KnownOption<Auth> auth_members[] = {
    {"audience", "string", set_auth_value<&Auth::audience>},
    {"certificate", "string", set_auth_value<&Auth::certificate>},
    {"client_id", "string or number", set_auth_value<&Auth::client_id>},
    {"client_secret", "string", set_auth_value<&Auth::client_secret>},
    {"key", "string", set_auth_value<&Auth::key>},
    {"parameters", "object", set_token_parameters},
    {"scope", "string", set_auth_value<&Auth::scope>},
    {"token_url", "string", set_auth_value<&Auth::token_url>},
};

} // namespace

Auth parse_auth(const std::vector<relay::Option> &members)
{
    Auth auth;
    for (const relay::Option &member : members)
        if (member.json_type != "null")
            relay::set_options(auth_members, {member}, auth);
    auth.token_url = std::string(trimmed(auth.token_url));
    const bool names_oauth =
        !(auth.token_url + auth.client_id + auth.client_secret + auth.scope + auth.audience).empty() ||
        !auth.parameters.empty();
    const bool has_oauth = auth.uses_tokens() && !auth.client_id.empty() && !auth.client_secret.empty();
    if (names_oauth != has_oauth || auth.certificate.empty() != auth.key.empty() || (!has_oauth && auth.key.empty()))
        throw OptionError("option \"auth\" is incomplete", std::string(auth_forms) + " A change replaces all of it.");
    return auth;
}

void check_credentials(const Auth &auth, const std::string &url, const Options &options)
{
    if (auth.uses_tokens())
        host_of_url(auth.token_url, "token_url");
    if (auth.uses_tokens() && options.headers.sets("authorization"))
        throw OptionError("header \"Authorization\" is set twice", "Remove it, because \"auth\" sets it to the token.");
    if ((!auth.certificate.empty() || !options.ca.empty()) && !is_https(url) && !is_https(auth.token_url))
        throw OptionError("a client certificate and the option \"ca\" need HTTPS",
                          "Use a URL that begins with https://.");
    check_pem(auth, options.ca);
}

void check_pem(const Auth &auth, const std::string &ca)
{
    if (!auth.certificate.empty())
        transport::check_client_certificate(auth.certificate, auth.key);
    if (!ca.empty())
        transport::check_authorities(ca);
}

std::shared_ptr<const Credentials> make_credentials(std::int64_t webhook, Auth auth, const Options &options)
{
    if (!auth.uses_tokens() && auth.certificate.empty() && options.ca.empty())
        return nullptr;
    std::string all = options.ca;
    for (const std::string *value : {&auth.token_url, &auth.client_id, &auth.client_secret, &auth.scope, &auth.audience,
                                     &auth.certificate, &auth.key})
        all.append(1, '\0').append(*value);
    for (const auto &[name, value] : auth.parameters)
        all.append(1, '\0').append(name).append("=").append(value);
    transport::HttpIdentity identity{derived_message_id(all, static_cast<std::size_t>(webhook)), options.ca,
                                     auth.certificate, auth.key};
    const auto expires = transport::expiry_of(auth.certificate);
    return std::make_shared<Credentials>(Credentials{std::move(auth), std::move(identity), expires});
}

} // namespace outbox::webhook

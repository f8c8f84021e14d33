// The keys that sign requests: those of the user mapping, or the JSON of AWS's credential_process from a file or
// command. The environment, ~/.aws and metadata services are never consulted. No message quotes what was read.
#pragma once

#include "base/json_reader.hpp"
#include "base/option_error.hpp"
#include "base/option_grammar.hpp"
#include "transport/module_target.hpp"
#include "transport/sqs/text.hpp"

#include <cstring>
#include <ctime>
#include <optional>

namespace outbox::transport::sqs {

using WallClock = std::chrono::system_clock;

struct AccessKeys {
    std::string key_id;
    std::string secret;
    std::string session_token; // empty: none
    WallClock::time_point expires_at = WallClock::time_point::max();
};

inline constexpr const char *keys_form =
    R"(Provide {"Version": 1, "AccessKeyId": ..., "SecretAccessKey": ...}, with "SessionToken" and "Expiration" for )"
    R"(temporary keys. "aws configure export-credentials" prints this.)";

// The seconds east of UTC in Z, +01:00, +0100 or +01. musl's strptime() has no %z.
inline std::optional<long> parse_utc_offset(const char *text)
{
    text += std::strspn(text, " ");
    if (std::strcmp(text, "Z") == 0)
        return 0;
    if (*text != '+' && *text != '-')
        return std::nullopt;
    for (const char *format : {"%H", "%H:%M", "%H%M"}) {
        std::tm fields{};
        if (const char *rest = strptime(text + 1, format, &fields); rest != nullptr && *rest == '\0')
            return (*text == '-' ? -1 : 1) * (fields.tm_hour * 3600L + fields.tm_min * 60L);
    }
    return std::nullopt;
}

// RFC 3339, such as 2026-01-31T09:30:00Z or 2026-01-31T10:30:00.123+01:00.
inline WallClock::time_point parse_expiration(const std::string &text)
{
    std::tm fields{};
    const char *rest = strptime(text.c_str(), "%Y-%m-%dT%H:%M:%S", &fields);
    const auto offset = rest != nullptr ? parse_utc_offset(rest + std::strspn(rest, ".0123456789")) : std::nullopt;
    if (!offset)
        throw relay::OptionError(R"(the "Expiration" of the AWS credentials is not a valid time)",
                                 "Use the form 2026-01-31T09:30:00Z.");
    const std::time_t latest = WallClock::to_time_t(WallClock::time_point::max()); // in the year 2262
    return WallClock::from_time_t(std::clamp<std::time_t>(timegm(&fields) - *offset, 0, latest));
}

inline AccessKeys parse_keys(const std::string &text)
{
    const JsonValue json = read_json_file(text, "the AWS credentials", keys_form);
    const auto require = [](bool condition, const std::string &problem) {
        if (!condition)
            throw relay::OptionError("the AWS credentials are not in the format of credential_process: " + problem,
                                     keys_form);
    };
    const auto member = [&](const std::string &name, bool is_required) {
        const JsonValue &value = json[name];
        require(!is_required || !value.text.empty(), "\"" + name + "\" is missing or empty");
        require(value.type == JsonValue::Type::string || value.type == JsonValue::Type::null,
                "\"" + name + "\" is not a string");
        return value.text;
    };
    AccessKeys keys{member("AccessKeyId", true), member("SecretAccessKey", true), member("SessionToken", false)};
    // If these were ignored like other members, temporary keys would pass for permanent ones.
    for (const JsonValue &other : json.children)
        require(relay::is_one_of(other.name, {"SessionToken", "Expiration"}) ||
                    !relay::is_one_of(relay::lowercase(other.name), {"token", "sessiontoken", "expiration"}),
                "they have a member \"" + other.name + "\"");
    if (json["Expiration"].type != JsonValue::Type::null)
        keys.expires_at = parse_expiration(json["Expiration"].text);
    if (keys.expires_at <= WallClock::now())
        throw relay::OptionError("the AWS credentials have expired",
                                 "Check the program that renews them, and this machine's clock.");
    return keys;
}

// Holds valid keys. It reads them again before temporary ones expire, and after SQS has denied them access.
class KeyStore {
  public:
    // Throws OptionError.
    explicit KeyStore(const ModuleTarget &target) : target_(target), keys_(read()) { schedule(); }

    const AccessKeys &keys() const { return keys_; }
    bool refresh_due() const { return WallClock::now() >= refresh_at_; }

    // The administrator's answer to a denial may be other keys. A queue that stays denied must not keep the lane
    // running the command, so reads are spaced out.
    void suspect()
    {
        if (target_.read_credentials)
            refresh_at_ = std::min(refresh_at_, read_at_ + pause_after_denial);
    }

    // Blocks while a command runs. A failure is only a warning until the current keys expire.
    void refresh()
    {
        try {
            keys_ = read();
        } catch (const relay::OptionError &error) {
            if (WallClock::now() >= keys_.expires_at)
                throw;
            target_.warn(std::string("could not refresh the AWS credentials, so the old ones stay in use: ") +
                             error.what(),
                         error.hint());
        }
        schedule();
    }

  private:
    // The instance roles of EC2 offer new keys at least five minutes before the old ones expire.
    static constexpr std::chrono::minutes refresh_margin{5};
    static constexpr std::chrono::seconds shortest_pause{1};
    static constexpr std::chrono::seconds pause_after_denial{10};

    AccessKeys read() const
    {
        AccessKeys keys = target_.read_credentials
                              ? parse_keys(target_.read_credentials())
                              : AccessKeys{target_.user, target_.password, target_.option("session_token")};
        if (!is_visible_ascii(keys.key_id + keys.secret + keys.session_token)) // two of them go into headers
            throw relay::OptionError("the AWS credentials contain a space, a line break or a non-ASCII character",
                                     "Check that they were copied correctly.");
        return keys;
    }

    // Within the margin, the source may fail or return the same keys. It is asked again after half the time left.
    void schedule()
    {
        read_at_ = WallClock::now();
        const auto left = keys_.expires_at - read_at_;
        refresh_at_ = read_at_ + std::max<WallClock::duration>({left - refresh_margin, left / 2, shortest_pause});
    }

    const ModuleTarget &target_;
    AccessKeys keys_;
    WallClock::time_point read_at_;
    WallClock::time_point refresh_at_;
};

} // namespace outbox::transport::sqs

// The settings with which Redis loses entries that it has accepted. The manual asks for the same values.
//
// Managed services refuse CONFIG, and show their eviction policy only in INFO. That also shows whether there is an
// append-only file, but such a service may not offer one, so only CONFIG counts for that.
#pragma once

#include "transport/redis/pipeline.hpp"

#include <map>
#include <sstream>

namespace outbox::transport {

class RedisSettings {
  public:
    // Before Redis 7, CONFIG GET takes only one pattern. That must not match a password.
    static std::vector<Command> commands()
    {
        return {{"INFO"},
                {"CONFIG", "GET", "maxmemory-policy"},
                {"CONFIG", "GET", "*append*"},
                {"CONFIG", "GET", "min-replicas-*"}};
    }

    // The reply to one of them. Returns false if it is a refusal.
    bool take(const redisReply &reply)
    {
        std::istringstream info(text_of(reply));
        for (std::string name; std::getline(info >> std::ws, name, '\r');)
            if (const std::size_t colon = name.find(':'); colon != std::string::npos)
                set(name.substr(0, colon), name.substr(colon + 1));
        for (std::size_t at = 0; reply.type == REDIS_REPLY_ARRAY && at + 1 < reply.elements; at += 2)
            set(text_of(*reply.element[at]), text_of(*reply.element[at + 1]));
        return reply.type != REDIS_REPLY_ERROR;
    }

    // Empty if there is none.
    std::string risk()
    {
        std::string found;
        const auto require = [&](const std::string &name, const char *wanted, bool is_unsafe) {
            if (is_unsafe)
                found += (found.empty() ? "Redis has " : ", ") + name + " " + values_[name] + " (needs " + wanted + ")";
        };
        const auto require_equal = [&](const std::string &name, const char *wanted) {
            require(name, wanted, !values_[name].empty() && values_[name] != wanted);
        };
        // The policies volatile-* evict only keys with a TTL.
        require("maxmemory-policy", "noeviction", values_["maxmemory-policy"].starts_with("allkeys"));
        require_equal("appendonly", "yes");
        require_equal("appendfsync", "always");
        require_equal("no-appendfsync-on-rewrite", "no");
        if (!values_["connected-slaves"].empty() && values_["connected-slaves"] != "0") {
            require("min-replicas-to-write", "1", values_["min-replicas-to-write"] == "0");
            require_equal("min-replicas-max-lag", "1");
        }
        return found;
    }

  private:
    static std::string text_of(const redisReply &reply)
    {
        return reply.type == REDIS_REPLY_STRING ? std::string(reply.str, static_cast<std::size_t>(reply.len)) : "";
    }

    // INFO spells the names with underscores. Only known names are kept, so that a server cannot fill the memory.
    void set(std::string name, const std::string &value)
    {
        std::ranges::replace(name, '_', '-');
        if (const auto known = values_.find(name); known != values_.end())
            known->second =
                value.substr(0, value.find_first_not_of("abcdefghijklmnopqrstuvwxyz0123456789-")).substr(0, 20);
    }

    std::map<std::string, std::string> values_{{"maxmemory-policy", ""},    {"appendonly", ""},
                                               {"appendfsync", ""},         {"no-appendfsync-on-rewrite", ""},
                                               {"connected-slaves", ""},    {"min-replicas-to-write", ""},
                                               {"min-replicas-max-lag", ""}};
};

} // namespace outbox::transport

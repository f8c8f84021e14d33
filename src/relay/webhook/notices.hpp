// What the server log says about endpoints: a first failure, a dead delivery, dropped events and a recovery. Plain C++.
#pragma once

#include "relay/webhook/endpoint.hpp"

#include <set>

namespace outbox::webhook {

struct Notice {
    enum class Kind { failing, dead, dropping, held, recovered };
    Kind kind;
    WebhookId webhook;
    std::string detail; // in any encoding
    int omitted = 0;    // how many notices before it were over the limit
};

// Admits one notice of each kind per endpoint and minute, and a bounded number for all endpoints together.
class NoticeLimit {
  public:
    static constexpr std::chrono::minutes period{1};
    static constexpr std::size_t per_period = 60;

    bool admits(Notice &notice, WallTime now)
    {
        if (now - period_began_ >= period) {
            period_began_ = now;
            admitted_.clear();
        }
        const std::pair key(notice.webhook, notice.kind);
        if (admitted_.contains(key))
            return false;
        if (admitted_.size() == per_period) {
            ++omitted_;
            return false;
        }
        admitted_.insert(key);
        notice.omitted = std::exchange(omitted_, 0);
        return true;
    }

  private:
    WallTime period_began_{};
    std::set<std::pair<WebhookId, Notice::Kind>> admitted_;
    int omitted_ = 0;
};

} // namespace outbox::webhook

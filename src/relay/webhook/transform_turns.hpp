// Decides which endpoints have their transforms run next, and when. Transforms block the lane that all webhooks share.
// Plain C++; it reads no clock.
//
//   - Endpoints take turns.
//   - While requests are in flight, transforms get at most half of the time.
//   - Endpoints whose transform is likely to hang share a fifth of the time.
#pragma once

#include "relay/webhook/endpoint.hpp"

#include <set>

namespace outbox::webhook {

class TransformTurns {
  public:
    void add(WebhookId id, bool suspect)
    {
        if (listed_.insert(id).second)
            (suspect ? suspects_ : others_).push_back(id);
    }

    void remove(WebhookId id)
    {
        if (listed_.erase(id) == 0)
            return;
        // It is usually the first of its list.
        auto &ids = std::ranges::find(suspects_, id) != suspects_.end() ? suspects_ : others_;
        ids.erase(std::ranges::find(ids, id));
    }

    WallTime next_deadline(bool requests_in_flight) const
    {
        const WallTime first = !others_.empty()    ? WallTime{}
                               : suspects_.empty() ? WallTime::max()
                                                   : suspects_resume_at_;
        return requests_in_flight ? std::max(first, resume_at_) : first;
    }

    std::vector<WebhookId> next(std::size_t most, WallTime now) const
    {
        std::vector<WebhookId> ids;
        if (now >= suspects_resume_at_ && !suspects_.empty())
            ids.push_back(suspects_.front());
        std::copy_n(others_.begin(), std::min(others_.size(), most), std::back_inserter(ids));
        return ids;
    }

    void ran(WallTime began, WallTime ended, bool timed_out)
    {
        constexpr int suspects_rest = 4; // times as long as the run took
        resume_at_ = ended + (ended - began);
        if (timed_out)
            suspects_resume_at_ = ended + suspects_rest * (ended - began);
    }

  private:
    std::set<WebhookId> listed_;
    std::deque<WebhookId> suspects_;
    std::deque<WebhookId> others_;
    WallTime resume_at_{};
    WallTime suspects_resume_at_{};
};

} // namespace outbox::webhook

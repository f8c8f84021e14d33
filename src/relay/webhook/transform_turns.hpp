// Decides which endpoints have their transforms run next, and when. Transforms block the lane that all webhooks share.
// Plain C++; it reads no clock.
//
// Endpoints take turns, in two lists. The suspects, whose transform is likely to be slow or to hang, run one at a time.
// Together they get half of the time, or a fifth if they time out. The others get half of the time while the lane has
// anything else to do.
#pragma once

#include "relay/webhook/endpoint.hpp"

namespace outbox::webhook {

class TransformTurns {
  public:
    void add(WebhookId id, bool suspect)
    {
        if (is_suspect_.try_emplace(id, suspect).second)
            (suspect ? suspects_ : others_).push_back(id);
    }

    void remove(WebhookId id)
    {
        if (const auto listed = is_suspect_.extract(id)) {
            std::deque<WebhookId> &ids = listed.mapped() ? suspects_ : others_;
            ids.erase(std::ranges::find(ids, id)); // usually the first
        }
    }

    WallTime next_deadline(bool lane_is_busy) const
    {
        const WallTime of_suspects = suspects_.empty() ? WallTime::max() : suspects_resume_at_;
        if (others_.empty())
            return of_suspects;
        // The others rest only to leave time for the lane's other work.
        return std::min(of_suspects, lane_is_busy ? others_resume_at_ : WallTime{});
    }

    // Requires that next_deadline() has come.
    std::vector<WebhookId> begin_run(std::size_t most, WallTime now)
    {
        suspect_runs_ = !suspects_.empty() && now >= suspects_resume_at_;
        if (suspect_runs_)
            return {suspects_.front()};
        return {others_.begin(), others_.begin() + static_cast<std::ptrdiff_t>(std::min(others_.size(), most))};
    }

    void end_run(WallTime began, WallTime ended, bool timed_out)
    {
        constexpr int rest_after_timeout = 4; // times as long as the run took
        // The clock may have jumped.
        const auto duration =
            std::clamp<WallTime::duration>(ended - began, {}, std::chrono::milliseconds(relay::max_transform_timeout));
        if (!suspect_runs_)
            others_resume_at_ = ended + duration;
        if (suspect_runs_ || timed_out)
            suspects_resume_at_ = ended + (timed_out ? rest_after_timeout : 1) * duration;
    }

  private:
    std::map<WebhookId, bool> is_suspect_; // of all that are listed
    std::deque<WebhookId> suspects_;
    std::deque<WebhookId> others_;
    bool suspect_runs_ = false;
    WallTime suspects_resume_at_{};
    WallTime others_resume_at_{};
};

} // namespace outbox::webhook

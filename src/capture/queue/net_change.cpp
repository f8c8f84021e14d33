#include "capture/queue/net_change.hpp"

#include "capture/plan/payload_limit.hpp"

namespace outbox::capture {

namespace {

void keep_if_later(KeptChange *kept, std::string_view record, std::int64_t position)
{
    if (!kept->has_value() || position > (*kept)->position)
        kept->assign(record);
}

} // namespace

void KeptChange::assign(std::string_view record)
{
    if (has_value())
        pfree(const_cast<char *>(record_.data()));
    record_ = pg::copy_of(record);
    change_ = decode_change(record_);
}

NetChange::NetChange(const CapturePlan &plan)
    : list_edits(pg::make_array<ListEdit>(plan.entity->lists.size())), plan_(plan)
{
}

void NetChange::add(std::string_view record, const EntityChange &change)
{
    if (!run_.has_value() || run_->list != change.list || run_->content != change.content) {
        end_run();
        run_.assign(record);
    }
    run_sum_ += change.sign;
    first_position = std::min(first_position, change.position);
    keep_if_later(&last, record, change.position);
    if (change.initiator_id.data() != nullptr)
        keep_if_later(&last_with_initiator, record, change.position);
    if (change.list.empty())
        keep_if_later(&last_of_row, record, change.position);
}

void NetChange::end_run()
{
    if (run_sum_ != 0 && run_->list.empty())
        end_row_version();
    else if (run_sum_ != 0)
        end_list_item();
    run_sum_ = 0;
}

void NetChange::end_row_version()
{
    KeptChange &side = run_sum_ > 0 ? after : before;
    has_several_rows |= side.has_value() || std::abs(run_sum_) > 1;
    side.assign(run_.record());
}

void NetChange::end_list_item()
{
    const std::span<ListPlan> lists = plan_.entity->lists;
    const auto list = std::ranges::find(lists, run_->list, &ListPlan::signature);
    if (list == lists.end())
        raise_rule_was_replaced(plan_.table);
    list_edits[list - lists.begin()].add(run_->content, run_sum_, payload_limit(plan_));
    if (key.empty())
        key = pg::copy_of(run_->key);
}

} // namespace outbox::capture

#include "transport/remote/sender_link.hpp"

#include "base/option_error.hpp"

namespace outbox::transport::remote {

namespace {

// A limit such as RLIMIT_DATA would also count the untouched stacks of threads, of which libcurl starts one per lookup.
// So the lane reads the resident size.
constexpr std::chrono::seconds memory_interval{1};
constexpr std::int64_t copies_of_a_message = 5; // SQS: the frame, the message, and three while it becomes JSON
constexpr auto longest_pause_watched = 2 * heartbeat_interval;

} // namespace

SenderLink::SenderLink(const SenderConfig &config, Clock::duration time_to_open)
    : process_(config.start()), channel_(process_->socket(), config.max_frame_size), memory_limit_(config.memory_limit),
      patience_(config.patience), silent_from_(time_to_open)
{
    channel_.put(FrameType::hello, protocol_version);
}

// It reads once, so that a sender which never stops talking cannot keep the lane from its other work.
bool SenderLink::advance(const Take &take)
{
    if (error_)
        std::rethrow_exception(error_);
    const auto now = Clock::now();
    time_watched_ += std::min<Clock::duration>(now - std::exchange(checked_at_, now), longest_pause_watched);
    Channel::Input input = Channel::Input::none;
    try {
        channel_.write();
        take_frames(take); // those that an exception from `take` has left
        input = channel_.read();
        if (input == Channel::Input::closed)
            report_end();
        take_frames(take);
    } catch (const InvalidFrame &) {
        give_up("sent an invalid reply");
    }
    check_health();
    return input == Channel::Input::some;
}

void SenderLink::take_frames(const Take &take)
{
    while (std::optional<Frame> frame = channel_.next()) {
        if (!std::exchange(is_greeted_, true)) {
            greet(*frame);
        } else if (frame->type == FrameType::opened) {
            require_valid(!is_open_);
            frame->values.read_all(has_runs_);
            is_open_ = true;
        } else if (frame->type == FrameType::heartbeat) {
            frame->values.read_all();
        } else if (frame->type == FrameType::failure) {
            Failure failure;
            frame->values.read_all(failure);
            raise(failure);
        } else {
            take(*frame);
        }
        if (is_open_) // no frame extends the time to open
            silent_from_ = time_watched_;
    }
}

void SenderLink::greet(Frame &frame)
{
    require_valid(frame.type == FrameType::hello);
    std::uint32_t version = 0;
    frame.values.read_all(version);
    if (version != protocol_version)
        end_with(std::make_exception_ptr(
            SenderError("the program outbox_relay_sender is from another version than the loaded library",
                        "After an upgrade, restart the server.")));
}

void SenderLink::report_end()
{
    const SenderProcess::End end = process_->end();
    give_up(end.text, end.by_sigkill ? SenderError::Cause::killed : SenderError::Cause::fault);
}

void SenderLink::check_health()
{
    if (time_watched_ - silent_from_ > patience_)
        give_up("stopped responding");
    if (time_watched_ - memory_read_at_ < memory_interval)
        return;
    memory_read_at_ = time_watched_;
    const auto limit = memory_limit_ + copies_of_a_message * static_cast<std::int64_t>(channel_.largest_output());
    if (process_->read_memory() > limit && memory_limit_ > 0)
        give_up("exceeded its memory limit of " + std::to_string(limit >> 20) + " MB");
}

void SenderLink::raise(const Failure &failure)
{
    if (failure.cause == Failure::Cause::option)
        end_with(std::make_exception_ptr(relay::OptionError(failure.message, failure.hint)));
    if (failure.cause == Failure::Cause::sender)
        fail("failed: " + failure.message, failure.hint, SenderError::Cause::fault);
    require_valid(failure.cause == Failure::Cause::connection && failure.kind >= Error::Kind::unreachable &&
                  failure.kind <= Error::Kind::hung_up);
    end_with(std::make_exception_ptr(Error(failure.kind, failure.message, failure.reply_code)));
}

void SenderLink::give_up(const std::string &what, SenderError::Cause cause)
{
    fail(what,
         "A new one takes over the unconfirmed events. If this recurs, look for process " +
             std::to_string(process_->pid()) + " in the kernel's log, and update the client library.",
         cause);
}

void SenderLink::fail(const std::string &what, const std::string &hint, SenderError::Cause cause)
{
    end_with(std::make_exception_ptr(
        SenderError("the sender process " + what, hint, is_open_ ? cause : SenderError::Cause::no_start)));
}

void SenderLink::end_with(const std::exception_ptr &error)
{
    process_->end();
    error_ = error;
    std::rethrow_exception(error_);
}

} // namespace outbox::transport::remote

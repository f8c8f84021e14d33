// The lane's end of the connection to one sender. It assumes nothing about that process: one that exits, falls silent,
// sends an invalid frame or grows too large is killed and reaped before the error is thrown. So an old sender never
// delivers anything after its replacement has begun.
#pragma once

#include "transport/remote/channel.hpp"
#include "transport/remote/sender_error.hpp"
#include "transport/remote/sender_process.hpp"

#include <exception>
#include <functional>

namespace outbox::transport::remote {

struct SenderConfig {
    std::function<std::unique_ptr<SenderProcess>()> start; // throws SenderError
    // In bytes, besides a few copies of its largest message. 0: none.
    std::int64_t memory_limit = 0;
    // How long it may be silent. A client library can block for some seconds, such as when it closes connections.
    Clock::duration patience = std::chrono::seconds(10);
    std::size_t max_frame_size = max_reply_size;
};

class SenderLink {
  public:
    // Handles a frame, or throws InvalidFrame.
    using Take = std::function<void(Frame &)>;

    // time_to_open: how much longer than its patience the sender may be silent before `opened`.
    SenderLink(const SenderConfig &config, Clock::duration time_to_open);

    // Does pending I/O, and passes on the frames that are not about the sender itself. Call it when the socket is
    // ready, and about once a second. Throws SenderError, or the sender's own Error or OptionError, and from then on
    // throws the same again. Returns whether it has read anything.
    bool advance(const Take &take);
    // `what` continues "the sender process".
    [[noreturn]] void give_up(const std::string &what, SenderError::Cause cause = SenderError::Cause::fault);

    Channel &channel() { return channel_; }
    const Channel &channel() const { return channel_; }
    bool is_open() const { return is_open_; }
    bool has_runs() const { return has_runs_; }
    // How long the lane has watched the sender. Times in which the lane itself did not run are left out, because the
    // sender may have been suspended with it.
    Clock::duration time_watched() const { return time_watched_; }
    Clock::duration patience() const { return patience_; }

  private:
    void take_frames(const Take &take);
    void greet(Frame &frame);
    [[noreturn]] void report_end();
    void check_health();
    [[noreturn]] void raise(const Failure &failure);
    [[noreturn]] void fail(const std::string &what, const std::string &hint, SenderError::Cause cause);
    [[noreturn]] void end_with(const std::exception_ptr &error);

    std::unique_ptr<SenderProcess> process_;
    Channel channel_;
    std::int64_t memory_limit_;
    Clock::duration patience_;
    bool is_greeted_ = false;
    bool is_open_ = false;
    bool has_runs_ = false;
    Clock::time_point checked_at_ = Clock::now();
    Clock::duration time_watched_{};
    Clock::duration silent_from_; // these two are values of time_watched_
    Clock::duration memory_read_at_{};
    std::exception_ptr error_;
};

} // namespace outbox::transport::remote

// Carries a C++ function, and the exception it may throw, through the executor, which is C.
#pragma once

#include "log/event.hpp"

#include <exception>
#include <functional>

namespace outbox::log {

template <typename Event>
class Sink {
  public:
    using Function = std::function<void(const Event &)>;
    using Screen = std::function<bool(const Event &)>;
    explicit Sink(const Function &function, const Screen *screen = nullptr) : function_(function), screen_(screen) {}

    // For StreamLimits::screen. After an exception, it leaves it to show() to end the stream.
    static bool screen(void *context, const Event &head) noexcept
    {
        auto *sink = static_cast<Sink *>(context);
        try {
            return (*sink->screen_)(head);
        } catch (...) {
            sink->exception_ = std::current_exception();
            return true;
        }
    }

    // A Show (event_stream.hpp), with the sink as its context.
    static bool show(void *context, const Event &event) noexcept
    {
        auto *sink = static_cast<Sink *>(context);
        if (sink->exception_)
            return false;
        try {
            sink->function_(event);
            return true;
        } catch (...) {
            sink->exception_ = std::current_exception();
            return false;
        }
    }

    // When the executor has returned.
    void rethrow() const
    {
        if (exception_)
            std::rethrow_exception(exception_);
    }

  private:
    const Function &function_;
    const Screen *screen_;
    std::exception_ptr exception_;
};

using EventSink = Sink<EventView>;

} // namespace outbox::log

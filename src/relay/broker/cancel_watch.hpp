// Lets a session that waits for a broker be cancelled or ended: the transport's calls cannot be left before their time
// is up, so a timer breaks them off.
#pragma once

namespace outbox::relay {

class CancelWatch {
  public:
    CancelWatch();
    ~CancelWatch();
    CancelWatch(const CancelWatch &) = delete;
    CancelWatch &operator=(const CancelWatch &) = delete;
};

} // namespace outbox::relay

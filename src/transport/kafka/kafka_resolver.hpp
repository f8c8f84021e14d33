// Name lookups for librdkafka that can be abandoned. Destroying a producer waits for its threads, and getaddrinfo()
// cannot be interrupted. So each lookup runs in a thread of its own, which touches nothing but the C library.
#pragma once

#include <condition_variable>
#include <memory>
#include <mutex>
#include <string>
#include <thread>
#include <utility>

#include <netdb.h>

namespace outbox::transport {

class KafkaResolver {
  public:
    // Ends the waits for current and later lookups.
    void abandon()
    {
        const std::lock_guard lock(shared_->mutex);
        shared_->abandoned = true;
        shared_->changed.notify_all();
    }

    // librdkafka's resolve_cb, which also frees a result when it gets no names. It runs in librdkafka's threads.
    static int resolve(const char *host, const char *port, const addrinfo *hints, addrinfo **result,
                       void *self) noexcept
    try {
        if (host == nullptr && port == nullptr) {
            freeaddrinfo(*result);
            return 0;
        }
        const std::shared_ptr<Shared> shared = static_cast<KafkaResolver *>(self)->shared_;
        const auto lookup = std::make_shared<Lookup>(Lookup{host, port, *hints});
        std::thread(look_up, shared, lookup).detach();
        std::unique_lock lock(shared->mutex);
        shared->changed.wait(lock, [&] { return lookup->done || shared->abandoned; });
        *result = lookup->addresses.release();
        return lookup->status;
    } catch (const std::exception &) {
        return EAI_MEMORY;
    }

  private:
    struct Shared {
        std::mutex mutex;
        std::condition_variable changed;
        bool abandoned = false;
    };
    struct Lookup {
        std::string host;
        std::string port;
        addrinfo hints;
        bool done = false;
        int status = EAI_AGAIN;
        std::unique_ptr<addrinfo, void (*)(addrinfo *)> addresses{nullptr, freeaddrinfo};
    };

    static void look_up(const std::shared_ptr<Shared> &shared, const std::shared_ptr<Lookup> &lookup)
    {
        addrinfo *found = nullptr;
        const int status = getaddrinfo(lookup->host.c_str(), lookup->port.c_str(), &lookup->hints, &found);
        const std::lock_guard lock(shared->mutex);
        lookup->addresses.reset(found);
        lookup->status = status;
        lookup->done = true;
        shared->changed.notify_all();
    }

    std::shared_ptr<Shared> shared_ = std::make_shared<Shared>();
};

} // namespace outbox::transport

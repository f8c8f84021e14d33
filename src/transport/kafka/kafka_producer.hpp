// One producer of librdkafka, and what it says about its connections. Its threads run none of our code but name
// lookups: reports arrive on a queue, which signals an eventfd.
#pragma once

#include "transport/error.hpp"
#include "transport/fields.hpp"
#include "transport/kafka/kafka_properties.hpp"

#include <condition_variable>
#include <librdkafka/rdkafka.h>
#include <memory>
#include <mutex>
#include <netdb.h>
#include <string>
#include <sys/eventfd.h>
#include <syslog.h>
#include <thread>
#include <utility>

namespace outbox::transport {

// Name lookups for librdkafka that can be abandoned. Destroying a producer waits for its threads, and getaddrinfo()
// cannot be interrupted. So each lookup runs in a thread of its own, which touches nothing but the C library.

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

template <typename Object>
using Owned = std::unique_ptr<Object, void (*)(Object *)>;

inline Owned<rd_kafka_t> make_producer(const KafkaProperties &properties, KafkaResolver &resolver)
{
    std::array<char, 512> error{};
    Owned<rd_kafka_conf_t> config(rd_kafka_conf_new(), rd_kafka_conf_destroy);
    rd_kafka_conf_set_events(config.get(), RD_KAFKA_EVENT_DR | RD_KAFKA_EVENT_ERROR | RD_KAFKA_EVENT_LOG);
    rd_kafka_conf_set_log_cb(config.get(), [](const rd_kafka_t *, int, const char *, const char *) {});
#if RD_KAFKA_VERSION >= 0x02000000
    rd_kafka_conf_set_opaque(config.get(), &resolver);
    rd_kafka_conf_set_resolve_cb(config.get(), KafkaResolver::resolve);
#endif
    const bool valid = std::ranges::all_of(properties, [&](const auto &property) {
        return rd_kafka_conf_set(config.get(), property.first.c_str(), property.second.c_str(), error.data(),
                                 error.size()) == RD_KAFKA_CONF_OK;
    });
    rd_kafka_t *producer = valid ? rd_kafka_new(RD_KAFKA_PRODUCER, config.get(), error.data(), error.size()) : nullptr;
    if (producer == nullptr)
        throw Error(Error::Kind::unreachable, std::string("could not configure the Kafka client: ") + error.data());
    std::ignore = config.release();            // the producer owns it now
    rd_kafka_set_log_queue(producer, nullptr); // the main queue
    return {producer, rd_kafka_destroy};
}

inline std::string write_problem(const Message &message, rd_kafka_resp_err_t code)
{
    return "could not write to topic \"" + message.routing_key + "\": " + rd_kafka_err2str(code);
}

class KafkaProducer {
  public:
    KafkaProducer(const KafkaProperties &properties, int wakeup) : producer_(make_producer(properties, resolver_))
    {
        const eventfd_t one = 1;
        rd_kafka_queue_io_event_enable(events_.get(), wakeup, &one, sizeof(one));
    }

    ~KafkaProducer()
    {
        resolver_.abandon();
        rd_kafka_purge(handle(), RD_KAFKA_PURGE_F_QUEUE | RD_KAFKA_PURGE_F_INFLIGHT);
    }

    KafkaProducer(const KafkaProducer &) = delete;
    KafkaProducer &operator=(const KafkaProducer &) = delete;

    // Unless this returns an error, a report with `context` follows. The body is not copied: it must stay valid until
    // that report, or until the producer is destroyed.
    rd_kafka_resp_err_t produce(const Message &message, void *context, std::int32_t partition = RD_KAFKA_PARTITION_UA)
    {
        rd_kafka_headers_t *headers = rd_kafka_headers_new(count_fields(message));
        for_each_field(message, [&](std::string_view name, std::string_view value) {
            rd_kafka_header_add(headers, name.data(), std::ssize(name), value.data(), std::ssize(value));
        });
        const std::string_view key = message.key ? std::string_view(*message.key) : std::string_view();
        const auto code =
            rd_kafka_producev(handle(), RD_KAFKA_V_TOPIC(message.routing_key.c_str()), RD_KAFKA_V_PARTITION(partition),
                              RD_KAFKA_V_KEY(key.data(), key.size()),
                              RD_KAFKA_V_VALUE(const_cast<char *>(message.body.data()), message.body.size()),
                              RD_KAFKA_V_HEADERS(headers), RD_KAFKA_V_OPAQUE(context), RD_KAFKA_V_END);
        if (code != RD_KAFKA_RESP_ERR_NO_ERROR)
            rd_kafka_headers_destroy(headers);
        else if (unreported_++ == 0)
            silent_since_ = Clock::now();
        return code;
    }

    // Calls take(report) for each delivery report. The eventfd is signalled only when the queue stops being empty, so
    // all of it is read.
    template <typename F>
    void read_events(F &&take)
    {
        while (const Owned<rd_kafka_event_t> event{rd_kafka_queue_poll(events_.get(), 0), rd_kafka_event_destroy}) {
            if (rd_kafka_event_type(event.get()) != RD_KAFKA_EVENT_DR) {
                read_notice(event.get());
                continue;
            }
            silent_since_ = Clock::now();
            disconnected_ = hung_up_ = false;
            last_error_.clear();
            while (const rd_kafka_message_t *report = rd_kafka_event_message_next(event.get())) {
                --unreported_;
                take(*report);
            }
        }
    }

    // After a short interruption the same producer continues, which creates no duplicates. A longer one is an Error.
    void require_connection(Clock::duration patience) const
    {
        if ((disconnected_ || hung_up_) && silent_for() > patience)
            fail("connection to Kafka was lost: " + last_error_);
    }

    [[noreturn]] void fail(const std::string &problem) const
    {
        throw Error(hung_up_ ? Error::Kind::hung_up : Error::Kind::lost, problem);
    }

    // It names the broker's address, which shows a wrong advertised listener.
    std::string with_last_error(const std::string &problem) const
    {
        return last_error_.empty() ? problem : problem + " (last client error: " + last_error_ + ")";
    }

    // How long it has owed reports without giving one.
    Clock::duration silent_for() const { return unreported_ == 0 ? Clock::duration() : Clock::now() - silent_since_; }
    const std::string &last_error() const { return last_error_; }
    // Empty unless the producer has stopped for good.
    const std::string &fatal_error() const { return fatal_error_; }
    rd_kafka_t *handle() const { return producer_.get(); }

  private:
    void read_notice(rd_kafka_event_t *event)
    {
        if (rd_kafka_event_type(event) == RD_KAFKA_EVENT_LOG) {
            read_log_line(event);
        } else if (rd_kafka_event_error(event) == RD_KAFKA_RESP_ERR__ALL_BROKERS_DOWN) {
            disconnected_ = true;
        } else {
            note_error(rd_kafka_event_error(event), rd_kafka_event_error_string(event));
            if (rd_kafka_event_error_is_fatal(event) != 0)
                fatal_error_ = last_error_;
        }
    }

    // From version 2.11.1, a connection that the broker closes is only logged, below the level of an error.
    void read_log_line(rd_kafka_event_t *event)
    {
        const char *facility = nullptr;
        const char *text = nullptr;
        int level = 0;
        if (rd_kafka_event_log(event, &facility, &text, &level) == 0 && level > LOG_ERR &&
            std::string_view(facility) == "FAIL")
            note_error(RD_KAFKA_RESP_ERR__TRANSPORT, text);
    }

    // Only the text tells a working connection from one that was still being set up.
    void note_error(rd_kafka_resp_err_t code, const char *text)
    {
        last_error_ = text;
        hung_up_ = code == RD_KAFKA_RESP_ERR__TRANSPORT && last_error_.find("in state UP") != std::string::npos;
    }

    KafkaResolver resolver_;
    Owned<rd_kafka_t> producer_;
    Owned<rd_kafka_queue_t> events_{rd_kafka_queue_get_main(producer_.get()), rd_kafka_queue_destroy};
    std::size_t unreported_ = 0;
    Clock::time_point silent_since_;
    bool disconnected_ = false;
    bool hung_up_ = false; // the last error is that a broker closed a working connection
    std::string last_error_;
    std::string fatal_error_;
};

} // namespace outbox::transport

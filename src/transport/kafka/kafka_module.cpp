// Kafka with librdkafka. Its threads run none of our code but name lookups: reports arrive on a queue, which signals an
// eventfd.
#include "base/descriptor.hpp"
#include "base/module.hpp"
#include "transport/fields.hpp"
#include "transport/kafka/kafka_properties.hpp"
#include "transport/kafka/kafka_resolver.hpp"
#include "transport/error.hpp"
#include "transport/topic_name.hpp"

#include <deque>
#include <unordered_map>

#include <librdkafka/rdkafka.h>
#include <sys/eventfd.h>
#include <syslog.h>

namespace outbox::transport {
namespace {

template <typename Object>
using Owned = std::unique_ptr<Object, void (*)(Object *)>;

Owned<rd_kafka_t> make_producer(const ModuleTarget &target, KafkaResolver &resolver)
{
    std::array<char, 512> error{};
    Owned<rd_kafka_conf_t> config(rd_kafka_conf_new(), rd_kafka_conf_destroy);
    rd_kafka_conf_set_events(config.get(), RD_KAFKA_EVENT_DR | RD_KAFKA_EVENT_ERROR | RD_KAFKA_EVENT_LOG);
    rd_kafka_conf_set_log_cb(config.get(), [](const rd_kafka_t *, int, const char *, const char *) {});
#if RD_KAFKA_VERSION >= 0x02000000
    rd_kafka_conf_set_opaque(config.get(), &resolver);
    rd_kafka_conf_set_resolve_cb(config.get(), KafkaResolver::resolve);
#endif
    const bool valid = std::ranges::all_of(kafka_properties(target), [&](const auto &property) {
        return rd_kafka_conf_set(config.get(), property.first.c_str(), property.second.c_str(), error.data(),
                                 error.size()) == RD_KAFKA_CONF_OK;
    });
    const BlockedSignals blocked;
    rd_kafka_t *producer = valid ? rd_kafka_new(RD_KAFKA_PRODUCER, config.get(), error.data(), error.size()) : nullptr;
    if (producer == nullptr)
        throw Error(Error::Kind::unreachable, std::string("could not configure the Kafka client: ") + error.data());
    std::ignore = config.release();            // the producer owns it now
    rd_kafka_set_log_queue(producer, nullptr); // the main queue
    return {producer, rd_kafka_destroy};
}

// nullopt: the error concerns the cluster. It ends the connection, and uses no attempt.
std::optional<std::pair<Outcome::Kind, const char *>> classify(rd_kafka_resp_err_t code)
{
    // From version 2.4, for the valid records of a batch that had an invalid one. Older headers lack the name.
    constexpr int invalid_different_record = -138;
    if (static_cast<int>(code) == invalid_different_record)
        return {{Outcome::Kind::unfit, ""}};
    switch (code) {
    case RD_KAFKA_RESP_ERR__UNKNOWN_TOPIC:
    case RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART:
        return {{Outcome::Kind::unroutable, "Create the topic. Its events are parked until then."}};
    case RD_KAFKA_RESP_ERR__UNKNOWN_PARTITION:
    case RD_KAFKA_RESP_ERR_TOPIC_EXCEPTION:
    case RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED:
        return {{Outcome::Kind::denied,
                 "Check the topic, and that the Kafka user may write to it. Its events are parked."}};
    case RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE:
    case RD_KAFKA_RESP_ERR_RECORD_LIST_TOO_LARGE:
        return {{Outcome::Kind::unfit, "Raise max.message.bytes of the topic."}};
    case RD_KAFKA_RESP_ERR_INVALID_MSG:
    case RD_KAFKA_RESP_ERR_INVALID_RECORD:
        return {{Outcome::Kind::unfit, "If the topic is compacted, the event needs an entity_id."}};
    default:
        return std::nullopt;
    }
}

// Kafka 4 reports the SCRAM login of an older library as a wrong password.
std::string login_advice(const ModuleTarget &target, const std::string &error)
{
    constexpr int first_with_correct_scram = 0x02060100;
    const auto mechanism = target.options.find("sasl_mechanism");
    if (mechanism == target.options.end() || !mechanism->second.starts_with("SCRAM") ||
        rd_kafka_version() >= first_with_correct_scram || error.find("SASL authentication error") == std::string::npos)
        return "";
    return std::string("with Kafka 4, SCRAM needs librdkafka 2.6.1 or later, and this is ") + rd_kafka_version_str() +
           ". ";
}

class KafkaPublisher final : public Publisher {
  public:
    explicit KafkaPublisher(const ModuleTarget &target) : target_(target), producer_(make_producer(target, resolver_))
    {
        if (wakeup_.fd() < 0)
            throw Error(Error::Kind::unreachable, "could not create an eventfd");
        const eventfd_t one = 1;
        rd_kafka_queue_io_event_enable(events_.get(), wakeup_.fd(), &one, sizeof(one));
        connect();
        // A FATAL error exits without unwinding. The threads must be gone before OpenSSL's exit handler frees its
        // state.
        [[maybe_unused]] static const int registered = std::atexit([] { delete current; });
        current = this;
    }

    ~KafkaPublisher() override
    {
        current = nullptr;
        resolver_.abandon();
        rd_kafka_purge(producer_.get(), RD_KAFKA_PURGE_F_QUEUE | RD_KAFKA_PURGE_F_INFLIGHT);
    }

    std::string unfit_reason(const Message &message) const override
    {
        if (!is_topic_name(message.routing_key))
            return std::string("its routing key is not ") + topic_name_rule;
        return target_.size_problem(message);
    }

    bool suspects(const Message &, bool) const override { return false; }
    bool ready() override { return suspects_.empty() && !isolating_; }

    void publish(const Message &message, Token token) override
    {
        if (in_flight_.empty())
            silent_since_ = Clock::now();
        Sent &sent = *in_flight_.emplace(token, &message).first;
        rd_kafka_headers_t *headers = rd_kafka_headers_new(message.headers.size() + 5);
        for_each_field(message, [&](std::string_view name, std::string_view value) {
            rd_kafka_header_add(headers, name.data(), std::ssize(name), value.data(), std::ssize(value));
        });
        const std::string_view key = message.key ? std::string_view(*message.key) : std::string_view();
        // The body is not copied: it stays valid until its outcome, or until the producer is destroyed.
        const auto code = rd_kafka_producev(
            producer_.get(), RD_KAFKA_V_TOPIC(message.routing_key.c_str()), RD_KAFKA_V_KEY(key.data(), key.size()),
            RD_KAFKA_V_VALUE(const_cast<char *>(message.body.data()), message.body.size()), RD_KAFKA_V_HEADERS(headers),
            RD_KAFKA_V_OPAQUE(&sent), RD_KAFKA_V_END);
        if (code == RD_KAFKA_RESP_ERR_NO_ERROR)
            return;
        rd_kafka_headers_destroy(headers);
        finish(sent, code);
        eventfd_write(wakeup_.fd(), 1);
    }

    void advance(const Sink &sink) override
    {
        read_events();
        std::ranges::for_each(outcomes_, std::cref(sink));
        outcomes_.clear();
        // After a short interruption the same producer continues, which creates no duplicates.
        if ((disconnected_ || hung_up_) && !in_flight_.empty() &&
            Clock::now() - silent_since_ > target_.connect_timeout)
            failure_ = "connection to Kafka was lost: " + last_error_;
        if (!failure_.empty())
            throw Error(hung_up_ ? Error::Kind::hung_up : Error::Kind::lost, failure_);
        const bool stalled = !in_flight_.empty() && Clock::now() - silent_since_ > std::chrono::seconds(10);
        status_.flow = stalled ? Status::Flow::blocked : Status::Flow::open;
        status_.detail = stalled ? with_last_error("Kafka does not confirm writes to topic \"" +
                                                   in_flight_.begin()->second->routing_key + "\"")
                                 : "";
        if (in_flight_.empty() && (isolating_ = !suspects_.empty())) {
            publish(*suspects_.front().second, suspects_.front().first);
            suspects_.pop_front();
        }
    }

    void flush() override {}
    void close(std::chrono::milliseconds) noexcept override {}
    int socket() const override { return wakeup_.fd(); }
    bool wants_write() const override { return false; }
    const Status &status() const override { return status_; }

  private:
    using Sent = std::pair<const Token, const Message *>;

    void connect()
    {
        const auto deadline = Clock::now() + target_.connect_timeout;
        long slice = 1000; // milliseconds, after which it looks for a stop request
        do {
            const auto left = std::chrono::ceil<std::chrono::milliseconds>(deadline - Clock::now());
            const rd_kafka_metadata_t *metadata = nullptr;
            const auto code = rd_kafka_metadata(producer_.get(), 0, nullptr, &metadata,
                                                static_cast<int>(std::clamp<long>(left.count(), 1, slice)));
            if (code == RD_KAFKA_RESP_ERR_NO_ERROR)
                return rd_kafka_metadata_destroy(metadata);
            if (code == RD_KAFKA_RESP_ERR__TIMED_OUT) // connected, but the reply takes longer
                slice *= 2;
            if (last_error_.empty())
                last_error_ = rd_kafka_err2str(code);
            read_events();
        } while (Clock::now() < deadline && !target_.stop_requested());
        resolver_.abandon(); // the destructor does not run
        throw Error(Error::Kind::unreachable,
                    "could not connect to Kafka: " + login_advice(target_, last_error_) + last_error_);
    }

    // The eventfd is signalled only when the queue stops being empty, so all of it is read.
    void read_events()
    {
        eventfd_t count = 0;
        eventfd_read(wakeup_.fd(), &count);
        while (const Owned<rd_kafka_event_t> event{rd_kafka_queue_poll(events_.get(), 0), rd_kafka_event_destroy}) {
            if (rd_kafka_event_type(event.get()) == RD_KAFKA_EVENT_DR) {
                while (const rd_kafka_message_t *report = rd_kafka_event_message_next(event.get()))
                    finish(*static_cast<Sent *>(report->_private), report->err);
                silent_since_ = Clock::now();
                disconnected_ = hung_up_ = false;
                last_error_.clear();
            } else if (rd_kafka_event_type(event.get()) == RD_KAFKA_EVENT_LOG) {
                read_log_line(event.get());
            } else if (rd_kafka_event_error(event.get()) == RD_KAFKA_RESP_ERR__ALL_BROKERS_DOWN) {
                disconnected_ = true;
            } else {
                note_error(rd_kafka_event_error(event.get()), rd_kafka_event_error_string(event.get()));
                if (rd_kafka_event_error_is_fatal(event.get()) != 0)
                    failure_ = "Kafka producer failed: " + last_error_;
            }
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

    // It names the broker's address, which shows a wrong advertised listener.
    std::string with_last_error(const std::string &problem) const
    {
        return last_error_.empty() ? problem : problem + " (last client error: " + last_error_ + ")";
    }

    void finish(Sent sent, rd_kafka_resp_err_t code)
    {
        in_flight_.erase(sent.first);
        if (code == RD_KAFKA_RESP_ERR_NO_ERROR)
            return outcomes_.push_back({Outcome::Kind::confirmed, sent.first});
        const std::string problem =
            "could not write to topic \"" + sent.second->routing_key + "\": " + rd_kafka_err2str(code);
        const auto verdict = classify(code);
        if (!verdict)
            failure_ = with_last_error(problem);
        else if (verdict->first == Outcome::Kind::unfit && !isolating_)
            suspects_.push_back(sent);
        else
            outcomes_.push_back({verdict->first, sent.first, problem, verdict->second});
    }

    static inline KafkaPublisher *current = nullptr;

    ModuleTarget target_;
    Descriptor wakeup_{eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC)};
    KafkaResolver resolver_;
    Owned<rd_kafka_t> producer_;
    Owned<rd_kafka_queue_t> events_{rd_kafka_queue_get_main(producer_.get()), rd_kafka_queue_destroy};
    std::unordered_map<Token, const Message *> in_flight_;
    std::vector<Outcome> outcomes_;
    std::deque<Sent> suspects_; // Kafka rejects a whole batch for one record, so its records are resent one at a time
    bool isolating_ = false;
    bool disconnected_ = false;
    bool hung_up_ = false; // the last error is that a broker closed a working connection
    Clock::time_point silent_since_;
    std::string last_error_;
    std::string failure_; // ends the connection after the outcomes are reported
    Status status_;
};

} // namespace

OUTBOX_MODULE_EXPORT Publisher *OUTBOX_MODULE_ENTRY(const ModuleTarget &target)
{
    return new KafkaPublisher(target);
}

} // namespace outbox::transport

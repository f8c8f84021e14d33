// Kafka with librdkafka. This file sends single messages, and kafka_runs.hpp sends runs.
#include "base/descriptor.hpp"
#include "base/module.hpp"
#include "transport/kafka/kafka_producer.hpp"
#include "transport/kafka/kafka_runs.hpp"

#include <deque>
#include <map>
#include <memory_resource>
#include <unordered_map>

namespace outbox::transport {

namespace {

// Reads min.insync.replicas of the topics that a lane writes to. With 1, Kafka confirms a record that only the leader
// has, and loses it with that broker. The check never waits, and delivery does not depend on it.

class KafkaTopicCheck {
  public:
    explicit KafkaTopicCheck(rd_kafka_t *client) : client_(client) {}

    void note(const std::string &topic)
    {
        if (topic == last_noted_)
            return;
        last_noted_ = topic;
        if (topics_.size() < max_topics && topics_.emplace(topic, Verdict::safe).second)
            ask_at_ = std::min(ask_at_, Clock::now() + std::chrono::seconds(1)); // the write may create it
    }

    // Takes the last answer, and asks again if that is due.
    void advance()
    {
        if (is_asking_)
            if (const Owned<rd_kafka_event_t> event{rd_kafka_queue_poll(answers_.get(), 0), rd_kafka_event_destroy})
                take(event.get());
        if (!is_asking_ && Clock::now() >= ask_at_)
            ask();
    }

    const std::string &risk() const { return risk_; }

  private:
    enum class Verdict : std::uint8_t { safe, unsafe, denied }; // Kafka logs each denial, so that is final
    static constexpr std::size_t max_topics = 1000;
    static constexpr std::chrono::seconds interval{30};

    void ask()
    {
        ask_at_ = Clock::now() + interval;
        std::vector<rd_kafka_ConfigResource_t *> resources;
        for (const auto &[topic, verdict] : topics_)
            if (verdict != Verdict::denied)
                resources.push_back(rd_kafka_ConfigResource_new(RD_KAFKA_RESOURCE_TOPIC, topic.c_str()));
        is_asking_ = !resources.empty();
        if (is_asking_)
            rd_kafka_DescribeConfigs(client_, resources.data(), resources.size(), nullptr, answers_.get());
        rd_kafka_ConfigResource_destroy_array(resources.data(), resources.size());
    }

    static Verdict verdict_of(const rd_kafka_ConfigResource_t *topic)
    {
        if (rd_kafka_ConfigResource_error(topic) == RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED)
            return Verdict::denied;
        std::size_t count = 0;
        const rd_kafka_ConfigEntry_t **entries = rd_kafka_ConfigResource_configs(topic, &count);
        for (const rd_kafka_ConfigEntry_t *entry : std::span(entries, count))
            if (const char *value = rd_kafka_ConfigEntry_value(entry);
                value != nullptr && std::string_view(value) == "1" &&
                std::string_view(rd_kafka_ConfigEntry_name(entry)) == "min.insync.replicas")
                return Verdict::unsafe;
        return Verdict::safe;
    }

    void take(rd_kafka_event_t *event)
    {
        is_asking_ = false;
        const rd_kafka_DescribeConfigs_result_t *result = rd_kafka_event_DescribeConfigs_result(event);
        if (result == nullptr || rd_kafka_event_error(event) != RD_KAFKA_RESP_ERR_NO_ERROR)
            return;
        std::size_t count = 0;
        const rd_kafka_ConfigResource_t **resources = rd_kafka_DescribeConfigs_result_resources(result, &count);
        for (const rd_kafka_ConfigResource_t *resource : std::span(resources, count))
            if (const auto topic = topics_.find(rd_kafka_ConfigResource_name(resource)); topic != topics_.end())
                topic->second = verdict_of(resource);
        const auto unsafe = std::ranges::find(topics_, Verdict::unsafe, &decltype(topics_)::value_type::second);
        risk_ = unsafe == topics_.end() ? "" : "topic \"" + unsafe->first + "\" has min.insync.replicas 1 (needs 2)";
    }

    rd_kafka_t *client_;
    Owned<rd_kafka_queue_t> answers_{rd_kafka_queue_new(client_), rd_kafka_queue_destroy};
    std::map<std::string, Verdict> topics_;
    std::string last_noted_;
    Clock::time_point ask_at_ = Clock::time_point::max();
    bool is_asking_ = false;
    std::string risk_;
};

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

// librdkafka reports a refused login only in the text of its error.
constexpr const char *login_refusal = "SASL authentication error";

// Kafka 4 reports the SCRAM login of an older library as a wrong password.
std::string login_advice(const ModuleTarget &target, const std::string &error)
{
    constexpr int first_with_correct_scram = 0x02060100;
    const auto mechanism = target.options.find("sasl_mechanism");
    if (mechanism == target.options.end() || !mechanism->second.starts_with("SCRAM") ||
        rd_kafka_version() >= first_with_correct_scram || error.find(login_refusal) == std::string::npos)
        return "";
    return std::string("with Kafka 4, SCRAM needs librdkafka 2.6.1 or later, and this is ") + rd_kafka_version_str() +
           ". ";
}

class KafkaPublisher final : public ModulePublisher {
  public:
    explicit KafkaPublisher(ModuleTarget target) : target_(std::move(target))
    {
        if (wakeup_.fd() < 0)
            throw Error(Error::Kind::unreachable, "could not create an eventfd");
        connect();
    }

    bool ready() override { return suspects_.empty() && !isolating_; }

    void publish(const Message &message, Token token) override
    {
        note_topic(message);
        Sent &sent = *in_flight_.emplace(token, &message).first;
        if (const auto code = producer_.produce(message, &sent); code != RD_KAFKA_RESP_ERR_NO_ERROR) {
            finish(sent, code);
            eventfd_write(wakeup_.fd(), 1);
        }
    }

    bool has_runs() const override { return true; }
    RunAnswer prepare_run(const Message &first) override { return runs_.prepare(first); }
    void withdraw_unsent() override { runs_.shorten(); }
    void publish_run(Run run, Token token) override
    {
        note_topic(*run.front());
        runs_.publish(run, token);
    }

    void advance(const Sink &sink) override
    {
        read_events();
        std::ranges::for_each(outcomes_, std::cref(sink));
        outcomes_.clear();
        runs_.report(sink);
        producer_.require_connection(target_.connect_timeout);
        if (!producer_.fatal_error().empty())
            producer_.fail("Kafka producer failed: " + producer_.fatal_error());
        if (!failure_.empty())
            producer_.fail(failure_);
        runs_.require_progress();
        update_status();
        if (topic_check_) {
            topic_check_->advance();
            status_.risk = topic_check_->risk();
        }
        if (in_flight_.empty() && (isolating_ = !suspects_.empty())) {
            publish(*suspects_.front().second, suspects_.front().first);
            suspects_.pop_front();
        }
    }

    void flush() override {}
    int socket() const override { return wakeup_.fd(); }
    bool wants_write() const override { return false; }
    const Status &status() const override { return status_; }

  private:
    using Sent = std::pair<const Token, const Message *>;

    void connect()
    {
        const auto deadline = Clock::now() + target_.connect_timeout;
        long slice = 1000; // milliseconds, after which it tries again
        std::string problem;
        do {
            const auto left = std::chrono::ceil<std::chrono::milliseconds>(deadline - Clock::now());
            const rd_kafka_metadata_t *metadata = nullptr;
            const auto code = rd_kafka_metadata(producer_.handle(), 0, nullptr, &metadata,
                                                static_cast<int>(std::clamp<long>(left.count(), 1, slice)));
            if (code == RD_KAFKA_RESP_ERR_NO_ERROR) {
                if (metadata->broker_cnt > 1) // a single broker cannot have more replicas
                    topic_check_.emplace(producer_.handle());
                return rd_kafka_metadata_destroy(metadata);
            }
            if (code == RD_KAFKA_RESP_ERR__TIMED_OUT) // connected, but the reply takes longer
                slice *= 2;
            read_events();
            problem = producer_.last_error().empty() ? rd_kafka_err2str(code) : producer_.last_error();
        } while (Clock::now() < deadline);
        throw Error(Error::Kind::unreachable,
                    "could not connect to Kafka: " + login_advice(target_, problem) + problem);
    }

    void note_topic(const Message &message)
    {
        if (topic_check_)
            topic_check_->note(message.routing_key);
    }

    void read_events()
    {
        eventfd_t count = 0;
        eventfd_read(wakeup_.fd(), &count);
        producer_.read_events([this](const rd_kafka_message_t &report) {
            const Sent sent = *static_cast<Sent *>(report._private);
            if (report.err == RD_KAFKA_RESP_ERR_NO_ERROR)
                runs_.note_partition(*sent.second, report.partition);
            finish(sent, report.err);
        });
    }

    void update_status()
    {
        const auto is_stalled = [](const KafkaProducer &producer) {
            return producer.silent_for() > std::chrono::seconds(10);
        };
        const auto block = [this](const KafkaProducer &producer, const Message &message) {
            status_.flow = Status::Flow::blocked;
            status_.detail =
                producer.with_last_error("Kafka does not confirm writes to topic \"" + message.routing_key + "\"");
        };
        if (is_stalled(producer_))
            return block(producer_, *in_flight_.begin()->second);
        if (const KafkaProducer *producer = runs_.busy_producer(); producer != nullptr && is_stalled(*producer))
            return block(*producer, runs_.slowest_message());
        status_.flow = Status::Flow::open;
        status_.detail = runs_.warning();
    }

    void finish(Sent sent, rd_kafka_resp_err_t code)
    {
        in_flight_.erase(sent.first);
        if (code == RD_KAFKA_RESP_ERR_NO_ERROR)
            return outcomes_.push_back({Outcome::Kind::confirmed, sent.first});
        const std::string problem = write_problem(*sent.second, code);
        const auto verdict = classify(code);
        if (!verdict)
            failure_ = producer_.with_last_error(problem);
        else if (verdict->first == Outcome::Kind::unfit && !isolating_)
            suspects_.push_back(sent);
        else
            outcomes_.push_back({verdict->first, sent.first, problem, verdict->second});
    }

    ModuleTarget target_;
    Descriptor wakeup_{eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC)};
    KafkaProducer producer_{kafka_properties(target_), wakeup_.fd()};
    KafkaRuns runs_{target_, wakeup_.fd()};
    std::optional<KafkaTopicCheck> topic_check_; // its queue must go before the producer
    std::pmr::unsynchronized_pool_resource memory_;
    std::pmr::unordered_map<Token, const Message *> in_flight_{&memory_};
    std::vector<Outcome> outcomes_;
    std::deque<Sent> suspects_; // Kafka rejects a whole batch for one record, so its records are resent one at a time
    bool isolating_ = false;
    std::string failure_; // ends the connection after the outcomes are reported
    Status status_;
};

} // namespace

OUTBOX_MODULE_EXPORT ModulePublisher *OUTBOX_MODULE_ENTRY(const ModuleTarget &target)
{
    return new KafkaPublisher(target);
}

} // namespace outbox::transport

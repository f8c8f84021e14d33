// Kafka with librdkafka. This file sends single messages, and kafka_runs.hpp sends runs.
#include "base/descriptor.hpp"
#include "base/module.hpp"
#include "transport/kafka/kafka_runs.hpp"
#include "transport/kafka/kafka_topic_check.hpp"
#include "transport/login_doubt.hpp"

#include <deque>
#include <memory_resource>
#include <unordered_map>

namespace outbox::transport {
namespace {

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
        if (problem.find(login_refusal) != std::string::npos)
            problem += login_doubt(target_.user, target_.password);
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

// Sends runs to Kafka, so that no record is written unless those before it are. That takes four measures:
//
// - With enable.gapless.guarantee, a batch that fails for good stops the producer. Runs have a producer of their own,
//   so that this does not affect single messages. It exists only in lanes that have had a run.
// - That property does not cover a record that times out in the queue. So records have no timeout, and a run that has
//   had no confirm for confirm_timeout ends the connection.
// - A stopped producer can still send a request that it has already built. The broker rejects that request for its
//   sequence number, but only if the partition knows the producer. So the first record of a key goes ahead alone.
// - The two producers learn of new partitions at different times. So a run names the partition that the key's last
//   single message has got, and a key moves only once.
#pragma once

#include "transport/kafka/kafka_producer.hpp"
#include "transport/run_pause.hpp"

#include <list>

namespace outbox::transport {

class KafkaRuns {
  public:
    KafkaRuns(const ModuleTarget &target, int wakeup) : target_(target), wakeup_(wakeup) {}

    RunAnswer prepare(const Message &first)
    {
        if (retiring_ || pause_.is_on())
            return RunAnswer::no;
        if (partitions_are_outdated() || partitions_.size() > max_partitions) {
            partitions_.clear();
            partitions_since_ = Clock::now();
        }
        if (partitions_[name_of(first)].number == RD_KAFKA_PARTITION_UA)
            return RunAnswer::no; // until note_partition()
        if (!producer_) {
            KafkaProperties properties = kafka_properties(target_);
            properties["enable.gapless.guarantee"] = "true";
            properties["message.timeout.ms"] = "0";
            producer_.emplace(properties, wakeup_);
        }
        return RunAnswer::yes;
    }

    // For each single message that is confirmed.
    void note_partition(const Message &message, std::int32_t number)
    {
        if (Partition *partition = find_partition(message); partition != nullptr && partition->number != number)
            *partition = {number};
    }

    void publish(Run messages, Token token)
    {
        const Partition &partition = partitions_.at(name_of(*messages.front()));
        SentRun &run =
            runs_.emplace_back(SentRun{.token = token, .partition = partition.number, .moved_at = Clock::now()});
        run.records.reserve(messages.size());
        for (const Message *message : messages)
            run.records.push_back({&run, message});
        produce(run, partition.knows_producer ? messages.size() : 1);
    }

    // The requests in flight are still answered.
    void shorten()
    {
        if (!producer_)
            return;
        retiring_ = true;
        rd_kafka_purge(producer_->handle(), RD_KAFKA_PURGE_F_QUEUE | RD_KAFKA_PURGE_F_NON_BLOCKING);
    }

    void report(const Publisher::Sink &sink)
    {
        // If no key is busy any more, prepare() is not called, and each single confirm would keep searching them.
        if (!partitions_.empty() && partitions_are_outdated())
            partitions_.clear();
        if (!producer_)
            return;
        producer_->read_events([this](const rd_kafka_message_t &report) { take(report); });
        if (!producer_->fatal_error().empty()) {
            if (!pause_.is_on())
                pause_.begin(producer_->fatal_error());
            shorten(); // librdkafka purges its queue once, but a request that fails later puts its records back
        }
        for (auto run = runs_.begin(); run != runs_.end();)
            run = report(*run, sink) ? runs_.erase(run) : std::next(run);
        if (retiring_ && runs_.empty()) {
            producer_.reset();
            partitions_.clear();
            retiring_ = false;
        }
    }

    // Throws Error if a run has waited too long.
    void require_progress() const
    {
        if (runs_.empty())
            return;
        producer_->require_connection(target_.connect_timeout);
        if (Clock::now() - slowest().moved_at > target_.confirm_timeout)
            producer_->fail(
                producer_->with_last_error(write_problem(slowest_message(), RD_KAFKA_RESP_ERR__MSG_TIMED_OUT)));
    }

    // Null while there is no run.
    const KafkaProducer *busy_producer() const { return runs_.empty() ? nullptr : &*producer_; }
    const Message &slowest_message() const { return *slowest().records.back().message; }
    const std::string &warning() { return pause_.warning(); }

  private:
    // After this time, each key sends one single message again, which finds new partitions. It is also far shorter
    // than a partition remembers a producer.
    static constexpr std::chrono::seconds partitions_lifetime{5};
    static constexpr std::size_t max_partitions = 10'000; // limits the memory if keys come and go

    struct Partition {
        std::int32_t number = RD_KAFKA_PARTITION_UA;
        bool knows_producer = false;
    };
    struct SentRun;
    struct Record {
        SentRun *run;
        const Message *message; // valid until its outcome is reported
    };
    struct SentRun {
        Token token;
        std::int32_t partition;
        Clock::time_point moved_at;
        std::vector<Record> records{};
        std::size_t in_flight = 0;
        // These count records from the first on.
        std::size_t produced = 0;
        std::size_t confirmed = 0;
        std::size_t reported = 0;
    };

    bool partitions_are_outdated() const { return Clock::now() - partitions_since_ > partitions_lifetime; }

    // Valid until the next call. A topic's name has no space.
    const std::string &name_of(const Message &message)
    {
        return name_.assign(message.routing_key).append(" ").append(message.key ? std::string_view(*message.key) : "");
    }

    // Null unless the key has lately been about to send a run.
    Partition *find_partition(const Message &message)
    {
        const auto found = partitions_.empty() ? partitions_.end() : partitions_.find(name_of(message));
        return found == partitions_.end() ? nullptr : &found->second;
    }

    const SentRun &slowest() const { return *std::ranges::min_element(runs_, {}, &SentRun::moved_at); }

    void produce(SentRun &run, std::size_t end)
    {
        for (; run.produced < end; ++run.produced, ++run.in_flight) {
            Record &record = run.records[run.produced];
            if (const auto code = producer_->produce(*record.message, &record, run.partition); code != 0) {
                fail(record, code);
                eventfd_write(wakeup_, 1);
                return;
            }
        }
    }

    void take(const rd_kafka_message_t &report)
    {
        const auto &record = *static_cast<Record *>(report._private);
        SentRun &run = *record.run;
        --run.in_flight;
        if (report.err != RD_KAFKA_RESP_ERR_NO_ERROR)
            return fail(record, report.err);
        if (&record == &run.records[run.confirmed])
            ++run.confirmed;
        if (run.produced == 1 && !retiring_) {
            if (Partition *partition = find_partition(*record.message); partition && partition->number == run.partition)
                partition->knows_producer = true;
            produce(run, run.records.size());
        }
    }

    // The first error is the cause. Those of a stopped producer say nothing.
    void fail(const Record &record, rd_kafka_resp_err_t code)
    {
        retiring_ = true;
        if (pause_.is_on() || code == RD_KAFKA_RESP_ERR__FATAL || code == RD_KAFKA_RESP_ERR__PURGE_QUEUE)
            return;
        const bool is_too_large =
            code == RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE || code == RD_KAFKA_RESP_ERR_RECORD_LIST_TOO_LARGE;
        pause_.begin(write_problem(*record.message, code) +
                     (is_too_large ? ". If no single event is too large, lower the server option batch_size" : ""));
    }

    // True: the run has ended.
    static bool report(SentRun &run, const Publisher::Sink &sink)
    {
        if (const std::size_t count = run.confirmed - std::exchange(run.reported, run.confirmed); count > 0) {
            run.moved_at = Clock::now();
            sink({.kind = Outcome::Kind::confirmed, .token = run.token, .messages = count});
        }
        if (const std::size_t rest = run.records.size() - run.confirmed; run.in_flight == 0 && rest > 0)
            sink({.kind = Outcome::Kind::interrupted, .token = run.token, .messages = rest});
        return run.in_flight == 0;
    }

    const ModuleTarget &target_;
    int wakeup_;
    std::list<SentRun> runs_;
    std::optional<KafkaProducer> producer_;
    bool retiring_ = false; // the producer gets no more records, and is destroyed when its runs have ended
    std::unordered_map<std::string, Partition> partitions_; // by topic and key
    Clock::time_point partitions_since_;
    std::string name_;
    RunPause pause_;
};

} // namespace outbox::transport

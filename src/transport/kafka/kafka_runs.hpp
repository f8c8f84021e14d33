// Sends runs to Kafka, so that no record is written unless those before it are. That takes four measures:
//
// - With enable.gapless.guarantee, a batch that fails for good stops the producer. Runs have a producer of their own,
//   so that this does not affect single messages. It exists only in lanes that have had a run.
// - That property does not cover a record that times out in the queue. So records have no timeout, and a run that
//   exceeds confirm_timeout ends the connection.
// - A stopped producer can still send a request that it has already built. The broker rejects that request for its
//   sequence number, but only if the partition knows the producer. So the first record of a key goes ahead alone.
// - The other records name the partition of the first, in case the topic gets more partitions in between.
#pragma once

#include "transport/kafka/kafka_producer.hpp"
#include "transport/run_pause.hpp"

#include <list>

namespace outbox::transport {

class KafkaRuns {
  public:
    KafkaRuns(const ModuleTarget &target, int wakeup) : target_(target), wakeup_(wakeup) {}

    bool prepare()
    {
        if (failed_ || pause_.is_on())
            return false;
        if (!producer_) {
            KafkaProperties properties = kafka_properties(target_);
            properties["enable.gapless.guarantee"] = "true";
            properties["message.timeout.ms"] = "0";
            producer_.emplace(properties, wakeup_);
        }
        return true;
    }

    void publish(Run messages, Token token)
    {
        const auto now = Clock::now();
        SentRun &run = runs_.emplace_back(SentRun{.token = token, .sent_at = now, .delivered = messages.size()});
        run.records.reserve(messages.size());
        for (const Message *message : messages)
            run.records.push_back({&run, message});
        if (now - partitions_since_ > partitions_lifetime) {
            partitions_.clear();
            partitions_since_ = now;
        }
        if (const auto known = partitions_.find(name_of(*messages.front())); known != partitions_.end())
            produce(run, messages.size(), known->second);
        else
            produce(run, 1, RD_KAFKA_PARTITION_UA);
    }

    void report(const Publisher::Sink &sink)
    {
        if (!producer_)
            return;
        producer_->read_events([this](const rd_kafka_message_t &report) { take(report); });
        if (!producer_->fatal_error().empty())
            stop_after_fatal_error();
        for (auto run = runs_.begin(); run != runs_.end();)
            run = run->unreported > 0 ? std::next(run) : finish(run, sink);
        if (failed_ && runs_.empty()) {
            producer_.reset();
            partitions_.clear();
            failed_ = false;
        }
    }

    // Throws Error if a run has waited too long.
    void require_progress() const
    {
        if (runs_.empty())
            return;
        producer_->require_connection(target_.connect_timeout);
        if (Clock::now() - runs_.front().sent_at > target_.confirm_timeout)
            producer_->fail(
                producer_->with_last_error(write_problem(oldest_message(), RD_KAFKA_RESP_ERR__MSG_TIMED_OUT)));
    }

    // Null while there is no run.
    const KafkaProducer *busy_producer() const { return runs_.empty() ? nullptr : &*producer_; }
    const Message &oldest_message() const { return *runs_.front().records.front().message; }
    const std::string &warning() { return pause_.warning(); }

  private:
    // A key's runs follow each other closely, and then need no first record alone. This is far shorter than a
    // partition remembers a producer.
    static constexpr std::chrono::seconds partitions_lifetime{1};

    struct SentRun;
    struct Record {
        SentRun *run;
        const Message *message;
    };
    struct SentRun {
        Token token;
        Clock::time_point sent_at;
        std::size_t delivered; // the records before the first that failed
        std::size_t produced = 0;
        std::size_t unreported = 0;
        std::vector<Record> records{};
    };

    // A topic's name has no space.
    static std::string name_of(const Message &message) { return message.routing_key + ' ' + message.key.value_or(""); }

    void produce(SentRun &run, std::size_t end, std::int32_t partition)
    {
        for (; run.produced < end; ++run.produced, ++run.unreported) {
            Record &record = run.records[run.produced];
            if (const auto code = producer_->produce(*record.message, &record, partition); code != 0) {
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
        --run.unreported;
        if (report.err != RD_KAFKA_RESP_ERR_NO_ERROR) {
            fail(record, report.err);
        } else if (run.produced == 1 && !failed_) {
            partitions_[name_of(*record.message)] = report.partition;
            produce(run, run.records.size(), report.partition);
        }
    }

    // The first error is the cause. Those of a stopped producer say nothing.
    void fail(const Record &record, rd_kafka_resp_err_t code)
    {
        SentRun &run = *record.run;
        run.delivered = std::min(run.delivered, static_cast<std::size_t>(&record - run.records.data()));
        failed_ = true;
        if (pause_.is_on() || code == RD_KAFKA_RESP_ERR__FATAL || code == RD_KAFKA_RESP_ERR__PURGE_QUEUE)
            return;
        const bool is_too_large =
            code == RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE || code == RD_KAFKA_RESP_ERR_RECORD_LIST_TOO_LARGE;
        pause_.begin(write_problem(*record.message, code) +
                     (is_too_large ? ". Keep the server option batch_size below the topic's max.message.bytes" : ""));
    }

    // librdkafka purges its queue once, but a request that fails later puts its records back.
    void stop_after_fatal_error()
    {
        failed_ = true;
        if (!pause_.is_on())
            pause_.begin(producer_->fatal_error());
        rd_kafka_purge(producer_->handle(), RD_KAFKA_PURGE_F_QUEUE | RD_KAFKA_PURGE_F_NON_BLOCKING);
    }

    // Returns the next run.
    std::list<SentRun>::iterator finish(std::list<SentRun>::iterator run, const Publisher::Sink &sink)
    {
        const std::size_t delivered = std::min(run->delivered, run->produced);
        const Outcome outcome{.kind = delivered == run->records.size() ? Outcome::Kind::confirmed
                                                                       : Outcome::Kind::interrupted,
                              .token = run->token,
                              .delivered = delivered};
        const auto next = runs_.erase(run);
        sink(outcome);
        return next;
    }

    const ModuleTarget &target_;
    int wakeup_;
    std::list<SentRun> runs_; // the oldest first
    std::optional<KafkaProducer> producer_;
    bool failed_ = false;                                      // the producer is replaced when its runs have ended
    std::unordered_map<std::string, std::int32_t> partitions_; // that have confirmed a record, by topic and key
    Clock::time_point partitions_since_;
    RunPause pause_;
};

} // namespace outbox::transport

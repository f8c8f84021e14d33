// Reads min.insync.replicas of the topics that a lane writes to. With 1, Kafka confirms a record that only the leader
// has, and loses it with that broker. The check never waits, and delivery does not depend on it.
#pragma once

#include "transport/kafka/kafka_producer.hpp"

#include <map>

namespace outbox::transport {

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

} // namespace outbox::transport

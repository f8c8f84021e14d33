// Redis Streams: one XADD per message, pipelined.
//
// Runs go between MULTI and EXEC. If Redis refuses a command while it queues it, it discards the whole transaction.
// What it refuses during EXEC, such as a key of another type, is the same for all commands on one stream. The XADDs are
// sent only after the reply to MULTI, because Redis would execute them one by one if it had refused that.
#include "base/module.hpp"
#include "transport/fields.hpp"
#include "transport/module_target.hpp"
#include "transport/redis/pipeline.hpp"
#include "transport/run_pause.hpp"

#include <deque>
#include <map>
#include <numeric>
#include <sstream>

namespace outbox::transport {

namespace {

// The settings with which Redis loses entries that it has accepted. The manual asks for the same values.
//
// Managed services refuse CONFIG, and show their eviction policy only in INFO. That also shows whether there is an
// append-only file, but such a service may not offer one, so only CONFIG counts for that.

class RedisSettings {
  public:
    // Before Redis 7, CONFIG GET takes only one pattern. That must not match a password.
    static std::vector<Command> commands()
    {
        return {{"INFO"},
                {"CONFIG", "GET", "maxmemory-policy"},
                {"CONFIG", "GET", "*append*"},
                {"CONFIG", "GET", "min-replicas-*"}};
    }

    // The reply to one of them. Returns false if it is a refusal.
    bool take(const redisReply &reply)
    {
        std::istringstream info(text_of(reply));
        for (std::string name; std::getline(info >> std::ws, name, '\r');)
            if (const std::size_t colon = name.find(':'); colon != std::string::npos)
                set(name.substr(0, colon), name.substr(colon + 1));
        for (std::size_t at = 0; reply.type == REDIS_REPLY_ARRAY && at + 1 < reply.elements; at += 2)
            set(text_of(*reply.element[at]), text_of(*reply.element[at + 1]));
        return reply.type != REDIS_REPLY_ERROR;
    }

    // Empty if there is none.
    std::string risk()
    {
        std::string found;
        const auto require = [&](const std::string &name, const char *wanted, bool is_unsafe) {
            if (is_unsafe)
                found += (found.empty() ? "Redis has " : ", ") + name + " " + values_[name] + " (needs " + wanted + ")";
        };
        const auto require_equal = [&](const std::string &name, const char *wanted) {
            require(name, wanted, !values_[name].empty() && values_[name] != wanted);
        };
        // The policies volatile-* evict only keys with a TTL.
        require("maxmemory-policy", "noeviction", values_["maxmemory-policy"].starts_with("allkeys"));
        require_equal("appendonly", "yes");
        require_equal("appendfsync", "always");
        require_equal("no-appendfsync-on-rewrite", "no");
        if (!values_["connected-slaves"].empty() && values_["connected-slaves"] != "0") {
            require("min-replicas-to-write", "1", values_["min-replicas-to-write"] == "0");
            require_equal("min-replicas-max-lag", "1");
        }
        return found;
    }

  private:
    static std::string text_of(const redisReply &reply)
    {
        return reply.type == REDIS_REPLY_STRING ? std::string(reply.str, static_cast<std::size_t>(reply.len)) : "";
    }

    // INFO spells the names with underscores. Only known names are kept, so that a server cannot fill the memory.
    void set(std::string name, const std::string &value)
    {
        std::ranges::replace(name, '_', '-');
        if (const auto known = values_.find(name); known != values_.end())
            known->second =
                value.substr(0, value.find_first_not_of("abcdefghijklmnopqrstuvwxyz0123456789-")).substr(0, 20);
    }

    std::map<std::string, std::string> values_{{"maxmemory-policy", ""},    {"appendonly", ""},
                                               {"appendfsync", ""},         {"no-appendfsync-on-rewrite", ""},
                                               {"connected-slaves", ""},    {"min-replicas-to-write", ""},
                                               {"min-replicas-max-lag", ""}};
};

// The reply to XADD is the ID of the new entry.
bool is_added(const redisReply &reply)
{
    return reply.type == REDIS_REPLY_STRING;
}

std::string problem_of(const redisReply &reply)
{
    return error_of(reply).empty() ? "unexpected reply" : error_of(reply);
}

const char *remark_on(const std::string &error)
{
    if (error.starts_with("MOVED"))
        return " (Redis Cluster is not supported)";
    return error.starts_with("ERR unknown command") ? " (this may be the port of Sentinel, which is not supported)"
                                                    : "";
}

// Other errors, such as OOM, READONLY and LOADING, concern the server. They end the connection and use no attempt.
Outcome outcome_of(Token token, const redisReply &reply)
{
    if (is_added(reply))
        return {Outcome::Kind::confirmed, token};
    const std::string error = problem_of(reply);
    const std::string problem = "Redis refused XADD: " + error;
    if (error.starts_with("NOPERM"))
        return {Outcome::Kind::denied, token, problem,
                "Allow the Redis user +xadd on this stream. Its events are parked until then."};
    if (error.starts_with("WRONGTYPE"))
        return {Outcome::Kind::denied, token, problem,
                "The key holds other data. Rename it, or change the relay's routing_key."};
    if (error.starts_with("ERR Protocol error: invalid bulk length"))
        return {Outcome::Kind::unfit, token, problem, "Raise proto-max-bulk-len in Redis."};
    throw Error(Error::Kind::closed, problem + remark_on(error));
}

Pipeline log_in(const ModuleTarget &target, Clock::time_point deadline)
{
    Pipeline pipeline(target.open(target.endpoint, target.tls, deadline));
    const auto call = [&](const Command &command) { return error_of(*pipeline.call(command, deadline)); };
    std::string error = target.user.empty() ? "" : call({"AUTH", target.user, target.password});
    if (!error.empty())
        throw Error(Error::Kind::login, "Redis refused the login: " + error);
    const std::string database = target.option("database");
    const bool selects = !database.empty() && database != "0";
    error = selects ? call({"SELECT", database}) : call({"PING"});
    if (error.starts_with("NOAUTH"))
        throw Error(Error::Kind::login, "Redis requires a login, but the foreign server has no user mapping");
    if (!error.empty() && (selects || !error.starts_with("NOPERM")))
        throw Error(Error::Kind::closed, "Redis refused the connection: " + error);
    return pipeline;
}

class RedisPublisher final : public ModulePublisher {
  public:
    RedisPublisher(const ModuleTarget &target, Clock::time_point deadline)
        : target_(target), max_length_(target_.options["max_length"]), pipeline_(log_in(target, deadline))
    {
        try {
            const Clock::time_point halfway = deadline - (deadline - Clock::now()) / 2;
            for (const Command &command : RedisSettings::commands())
                if (settings_.take(*pipeline_.call(command, halfway)))
                    allowed_checks_.push_back(command);
        } catch (const Error &) { // a proxy may ignore a command that it does not know, or close the connection
            pipeline_ = log_in(target, deadline);
        }
        status_.risk = settings_.risk();
    }

    bool ready() override { return transaction_ != Transaction::requested && pipeline_.unwritten() < burst_bytes; }

    // Inside a transaction, a single message would share the fate of the runs.
    void publish(const Message &message, Token token) override
    {
        if (transaction_ == Transaction::open) {
            deferred_.emplace_back(&message, token);
            return;
        }
        add_xadd(message);
        await_reply({Awaited::Kind::xadd, token});
    }

    bool has_runs() const override { return true; }

    // A transaction has one stream, because a sharding proxy may send all of it to the node of its first key. Each
    // costs a round trip, so the runs of other streams do not wait for the next one.
    RunAnswer prepare_run(const Message &first) override
    {
        if (transaction_ == Transaction::open && !runs_.empty() && first.routing_key != stream_)
            return RunAnswer::no;
        if (transaction_ == Transaction::open && queued_commands() >= full_transaction)
            end_transaction();
        if (transaction_ == Transaction::none && !pause_.is_on()) {
            transaction_ = Transaction::requested;
            pipeline_.add({"MULTI"});
            await_reply({Awaited::Kind::multi});
        }
        return transaction_ == Transaction::open        ? RunAnswer::yes
               : transaction_ == Transaction::requested ? RunAnswer::asking
                                                        : RunAnswer::no;
    }

    void publish_run(Run run, Token token) override
    {
        stream_ = run.front()->routing_key;
        runs_.push_back({token, run.size()});
        for (const Message *message : run) {
            add_xadd(*message);
            await_reply({Awaited::Kind::queued});
        }
    }

    void flush() override
    {
        if (transaction_ == Transaction::open)
            end_transaction();
        pipeline_.write();
    }

    void advance(const Sink &sink) override
    {
        const auto now = Clock::now();
        while (const Pipeline::Reply reply = pipeline_.next_reply()) {
            if (awaited_.empty())
                throw Error(Error::Kind::lost, "unexpected reply from Redis");
            const Awaited awaited = awaited_.front();
            awaited_.pop_front();
            silent_since_ = now;
            take_reply(awaited, *reply, sink);
        }
        if (!awaited_.empty() && now - silent_since_ > target_.confirm_timeout)
            throw Error(Error::Kind::lost, "Redis did not reply within confirm_timeout");
        if (transaction_ == Transaction::none && now - checked_at_ > check_interval) {
            checked_at_ = now;
            for (const Command &command : allowed_checks_) {
                pipeline_.add(command);
                await_reply({Awaited::Kind::settings});
            }
        }
        if (awaited_.empty() && transaction_ == Transaction::none && now - silent_since_ > target_.heartbeat) {
            pipeline_.add({"PING"});
            await_reply({Awaited::Kind::ping});
        }
        status_.detail = pause_.warning();
        pipeline_.write();
    }

    int socket() const override { return pipeline_.socket(); }
    bool wants_write() const override { return pipeline_.unwritten() > 0; }
    const Status &status() const override { return status_; }

  private:
    static constexpr std::size_t burst_bytes = 65536;
    static constexpr std::chrono::seconds check_interval{10};
    // A transaction with so many commands takes no further run, because EXEC blocks all other clients.
    static constexpr std::size_t full_transaction = 1000;

    enum class Transaction : std::uint8_t { none, requested, open };

    // The command that a reply belongs to.
    struct Awaited {
        enum class Kind : std::uint8_t { xadd, multi, queued, exec, settings, ping };
        Kind kind;
        Token token = 0; // of an xadd
    };

    struct SentRun {
        Token token;
        std::size_t messages;
    };

    void add_xadd(const Message &message)
    {
        const std::size_t fields = 1 + (message.key ? 1 : 0) + count_fields(message);
        pipeline_.add((max_length_.empty() ? 3 : 6) + 2 * fields, [&](const auto &add) {
            const auto add_field = [&](std::string_view name, std::string_view value) {
                add(name);
                add(value);
            };
            add("XADD");
            add(message.routing_key);
            if (!max_length_.empty())
                std::ranges::for_each(std::array<std::string_view, 3>{"MAXLEN", "~", max_length_}, add);
            add("*");
            add_field("body", message.body);
            if (message.key)
                add_field("key", *message.key);
            for_each_field(message, add_field);
        });
    }

    void await_reply(Awaited awaited)
    {
        if (awaited_.empty())
            silent_since_ = Clock::now();
        awaited_.push_back(awaited);
        if (pipeline_.unwritten() >= burst_bytes)
            pipeline_.write();
    }

    std::size_t queued_commands() const
    {
        return std::transform_reduce(runs_.begin(), runs_.end(), std::size_t{0}, std::plus(),
                                     std::mem_fn(&SentRun::messages));
    }

    void end_transaction()
    {
        pipeline_.add({"EXEC"});
        await_reply({Awaited::Kind::exec});
        transaction_ = Transaction::none;
        for (const auto &[message, token] : deferred_)
            publish(*message, token);
        deferred_.clear();
    }

    void take_reply(Awaited awaited, const redisReply &reply, const Sink &sink)
    {
        switch (awaited.kind) {
        case Awaited::Kind::xadd:
            return sink(outcome_of(awaited.token, reply));
        case Awaited::Kind::multi:
            transaction_ = reply.type == REDIS_REPLY_STATUS ? Transaction::open : Transaction::none;
            if (transaction_ == Transaction::none)
                pause_runs(reply);
            return;
        case Awaited::Kind::queued:
            if (reply.type != REDIS_REPLY_STATUS)
                pause_runs(reply);
            return;
        case Awaited::Kind::exec:
            return take_results(reply, sink);
        case Awaited::Kind::settings:
            settings_.take(reply);
            status_.risk = settings_.risk();
            return;
        case Awaited::Kind::ping:
            return;
        }
    }

    // The reply to EXEC is an array with the reply to each command, or an error if none was executed.
    void take_results(const redisReply &reply, const Sink &sink)
    {
        std::span<redisReply *const> results;
        if (reply.type == REDIS_REPLY_ARRAY)
            results = {reply.element, reply.elements};
        else if (error_of(reply).starts_with("EXECABORT") || error_of(reply).starts_with("CROSSSLOT"))
            pause_runs(reply);
        else // the transaction may still be open
            throw Error(Error::Kind::closed, "Redis refused EXEC: " + problem_of(reply));
        for (const SentRun &run : std::exchange(runs_, {})) {
            const auto own = results.first(std::min(run.messages, results.size()));
            results = results.subspan(own.size());
            const auto refused = std::ranges::find_if(own, [](const redisReply *result) { return !is_added(*result); });
            if (refused != own.end())
                pause_runs(**refused);
            const auto added = static_cast<std::size_t>(refused - own.begin());
            if (added > 0)
                sink({.kind = Outcome::Kind::confirmed, .token = run.token, .messages = added});
            if (added < run.messages)
                sink({.kind = Outcome::Kind::interrupted, .token = run.token, .messages = run.messages - added});
        }
    }

    // The first error is the cause. A primary that has become a replica may never answer the rest of the transaction.
    void pause_runs(const redisReply &reply)
    {
        if (error_of(reply).find("READONLY") != std::string::npos)
            throw Error(Error::Kind::closed, "Redis refused a transaction: " + error_of(reply));
        const bool is_denied = error_of(reply).find("NOPERM") != std::string::npos;
        if (!pause_.is_on())
            pause_.begin(std::string("Redis refused a transaction") +
                         (is_denied ? ", which needs +multi, +exec and +xadd: " : ": ") + problem_of(reply));
    }

    ModuleTarget target_;
    std::string max_length_;
    Pipeline pipeline_;
    std::deque<Awaited> awaited_;
    Transaction transaction_ = Transaction::none;
    // Those of one transaction: the next opens only with the reply to its MULTI, which follows that to EXEC.
    std::vector<SentRun> runs_;
    std::string stream_;
    std::vector<std::pair<const Message *, Token>> deferred_; // until the open transaction ends
    RunPause pause_;
    Clock::time_point silent_since_ = Clock::now();
    RedisSettings settings_;
    std::vector<Command> allowed_checks_; // a refused one is not repeated, because Redis logs each refusal
    Clock::time_point checked_at_ = Clock::now();
    Status status_;
};

} // namespace

OUTBOX_MODULE_EXPORT ModulePublisher *OUTBOX_MODULE_ENTRY(const ModuleTarget &target)
{
    return new RedisPublisher(target, Clock::now() + target.connect_timeout);
}

} // namespace outbox::transport

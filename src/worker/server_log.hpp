// What workers write to the server's log. Each line says which relay, lane and event it is about, if it is about one:
// in its text, or as members of a JSON object (outbox_relay.log_format).
#pragma once

#include <string>

namespace outbox::relay {

enum class LogFormat { text, json };

struct LogSubject {
    std::string relay; // "": none
    int lane = -1;     // -1: none
    std::string event_id;
    const char *noun = "relay"; // or "inbox"
};

// While it lives, the lines of this process are about that. The innermost one counts.
class LogScope {
  public:
    explicit LogScope(LogSubject inner);
    ~LogScope();
    LogScope(const LogScope &) = delete;
    LogScope &operator=(const LogScope &) = delete;

  private:
    LogSubject outer_;
};

// First thing in a worker: from now on its lines are written so, whoever raises them.
void begin_server_log();

// As it is connected to that database.
void set_log_database(const char *name);

} // namespace outbox::relay

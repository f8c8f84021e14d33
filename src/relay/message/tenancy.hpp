// What an event is to a destination that belongs to one tenant. Usually that is the event itself. The headers of
// log/header_names.hpp mark the exceptions: a row that has changed its tenant, and an event of a whole table. Plain
// C++.
#pragma once

#include "log/event.hpp"
#include "log/header_names.hpp"
#include "relay/message/header_object.hpp"

namespace outbox::relay {

struct Recipient {
    std::string_view workspace_id; // these two: "" stands for all
    std::string_view project_id;
    bool is_mirror = false;
};

struct SeenEvent {
    log::EventView event;        // with another tenant than the recipient's, or none, if it is not to be sent
    bool is_original = true;     // so that its message can be shared
    bool hides_previous = false; // the caller must empty the payload's previous_attributes
};

class Tenancy {
  public:
    // The event must outlive this object.
    explicit Tenancy(const log::EventView &event);

    bool concerns_all_tenants() const { return text(log::tenants_header).has_value(); }
    std::optional<std::string_view> former_workspace_id() const { return text(log::former_workspace_id_header); }
    std::optional<std::string_view> former_project_id() const { return text(log::former_project_id_header); }

    // The result points into this object and the recipient's strings.
    SeenEvent seen_by(const Recipient &recipient) const;

  private:
    std::optional<std::string_view> text(std::string_view header) const;
    bool crosses(const Recipient &recipient, std::string_view header) const;
    bool was_owned_by(const Recipient &recipient) const;
    bool covers(const Recipient &recipient) const;

    const log::EventView &event_;
    Headers headers_;             // empty if the event is the same to all
    std::string of_change_;       // the headers as JSON, without those for one tenant
    std::string without_context_; // nor those that the writer's session has added
};

} // namespace outbox::relay

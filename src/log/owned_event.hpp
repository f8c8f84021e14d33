// A copy of an EventView that outlives the read. Plain C++.
#pragma once

#include "log/event.hpp"

#include <memory_resource>

namespace outbox::log {

class OwnedEvent : public EventView {
  public:
    explicit OwnedEvent(const EventView &event) : EventView(event), memory_(event.payload.size() + usual_fields)
    {
        for (auto *field : {&payload, &event_id, &event_type, &initiator_type})
            keep(*field);
        for (auto *field : {&entity_type, &entity_id, &ordering_key, &workspace_id, &project_id, &initiator_id,
                            &schema_version, &headers})
            if (*field)
                keep(**field);
    }

  private:
    static constexpr std::size_t usual_fields = 300; // bytes

    void keep(std::string_view &text)
    {
        auto *copy = static_cast<char *>(memory_.allocate(text.size(), 1));
        text = {copy, text.copy(copy, text.size())};
    }

    std::pmr::monotonic_buffer_resource memory_;
};

} // namespace outbox::log

// Reads the header frame of a received message. Any producer chooses its content, so nested tables are skipped by
// their length. librabbitmq would recurse into them, and from 0.16 on refuses the whole frame beyond 100 levels.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace outbox::transport {

// It points into the frame.
struct Properties {
    std::string_view content_type;
    std::string_view content_encoding;
    std::string_view headers; // the table's bytes
    std::string_view message_id;
    std::uint64_t timestamp = 0;
    std::string_view type;
};

// All three throw BadFrame.
std::uint64_t body_size_of(std::string_view header_frame);
Properties properties_of(std::string_view header_frame);
// The strings, numbers and booleans, as text.
std::vector<std::pair<std::string, std::string>> scalars_of(std::string_view table);

} // namespace outbox::transport

// Replaces the headers of a message in place. The messages of a relay mostly have the same names in the same order, so
// a reused message keeps its names and the memory of its values. Plain C++.
#pragma once

#include "relay/message/header_object.hpp"

namespace outbox::relay {

class HeaderWriter {
  public:
    explicit HeaderWriter(Headers &headers) : headers_(headers) {}

    void add(std::string_view name, std::int64_t number) { value_of(name) = number; }

    void add(std::string_view name, std::string_view text)
    {
        transport::HeaderValue &value = value_of(name);
        if (auto *previous = std::get_if<std::string>(&value))
            *previous = text;
        else
            value = std::string(text);
    }

    // Removes the rest of the previous headers.
    void finish() { headers_.resize(written_); }

  private:
    transport::HeaderValue &value_of(std::string_view name)
    {
        if (written_ == headers_.size() || headers_[written_].first != name) {
            finish();
            headers_.emplace_back(name, std::string());
        }
        return headers_[written_++].second;
    }

    Headers &headers_;
    std::size_t written_ = 0;
};

} // namespace outbox::relay

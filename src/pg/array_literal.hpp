// Builds the text form of an array, to pass many values in one argument of pg::query().
#pragma once

#include <optional>
#include <string>
#include <string_view>

namespace outbox::pg {

class ArrayLiteral {
  public:
    void add(std::optional<std::string_view> value)
    {
        items_ += empty() ? "" : ",";
        if (!value) {
            items_ += "NULL";
            return;
        }
        items_ += '"';
        for (const char c : *value) {
            if (c == '"' || c == '\\')
                items_ += '\\';
            items_ += c;
        }
        items_ += '"';
    }

    bool empty() const { return items_.empty(); }
    std::string text() const { return '{' + items_ + '}'; }

  private:
    std::string items_;
};

} // namespace outbox::pg

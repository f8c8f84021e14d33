#pragma once

#include <filesystem>
#include <string>

namespace outbox::transport {

// Whether opening or reading it may last for ever, as with a named pipe. False for what is not there or may not be
// seen.
inline bool reading_may_hang(const std::string &path)
{
    std::error_code unseen;
    const auto type = std::filesystem::status(path, unseen).type();
    return type == std::filesystem::file_type::fifo || type == std::filesystem::file_type::character;
}

} // namespace outbox::transport

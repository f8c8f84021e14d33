// Libraries say little about a file that they cannot load. This points out what looks like a slip in its path or its
// PEM, and quotes neither.
#pragma once

#include "base/file_kind.hpp"
#include "transport/login_doubt.hpp"

#include <fstream>

namespace outbox::transport {

inline bool is_pem_text(std::string_view text)
{
    return contains_any(text, {"-----BEGIN"});
}

// The first 64 kB. Empty if the file cannot be read.
inline std::string start_of_file(const std::string &path)
{
    if (reading_may_hang(path))
        return "";
    std::ifstream file(path, std::ios::binary);
    std::string text(65'536, '\0');
    file.read(text.data(), std::ssize(text));
    text.resize(static_cast<std::size_t>(file.gcount()));
    return text;
}

// A remark to append to the library's error, or the empty string.
inline std::string file_doubt(const std::string &path)
{
    if (is_pem_text(path))
        return " (give the path of a file, not its text)";
    const std::string text = start_of_file(path);
    if (const char *oddity = oddity_of(path); oddity != nullptr && text.empty())
        return std::string(" (the path ") + oddity + ")";
    if (text.find('\0') != std::string::npos)
        return " (the file is binary or UTF-16, not PEM)";
    if (contains_any(text, {"-----\\n", "-----\\r", "----- M", "-----M", "----------BEGIN"}))
        return " (the PEM has lost line breaks)";
    if (contains_any(text, {" -----", "\t-----", "\xC2\xA0-----"}))
        return " (the PEM is indented)";
    return contains_any(text, {"\"-----", "'-----"}) ? " (the PEM is in quotes)" : "";
}

} // namespace outbox::transport

// The text that reports a failed handler or transform: "handler failed: MESSAGE (SQLSTATE 22P02)". The message can
// quote rows, so monitoring shows it only to roles that can read them. The functions accept any text that contains such
// a report, and leave other text unchanged. Plain C++.
//
// This text is a storage format, and must not be reworded: stored parked events and saved statistics
// have nothing else that marks the message. Only this file writes and reads it.
#pragma once

#include <algorithm>
#include <string>
#include <string_view>

namespace outbox {

namespace handler_error {
inline constexpr std::string_view failed = " failed";
inline constexpr std::string_view code_start = " (SQLSTATE ";

// Where the first report's message begins, with its colon.
inline std::size_t find_message(std::string_view text)
{
    const std::size_t start = std::min(text.find("handler failed"), text.find("transform failed"));
    return start == std::string_view::npos ? start : text.find(failed, start) + failed.size();
}

// The message may imitate the code, but cannot follow it.
inline std::size_t find_code(std::string_view text)
{
    const std::size_t code = text.rfind(code_start);
    return code != std::string_view::npos && find_message(text) <= code ? code : std::string_view::npos;
}
} // namespace handler_error

// `noun` is "handler" or "transform".
inline std::string handler_error_text(std::string_view noun, std::string_view message, std::string_view sqlstate)
{
    return std::string(noun)
        .append(handler_error::failed)
        .append(": ")
        .append(message)
        .append(handler_error::code_start)
        .append(sqlstate)
        .append(")");
}

inline std::string without_handler_message(std::string text)
{
    if (const std::size_t message = handler_error::find_message(text); message != std::string::npos) {
        const std::size_t code = handler_error::find_code(text);
        text.erase(message, code == std::string::npos ? code : code - message);
    }
    return text;
}

// The end of the text that has to survive when it is shortened.
inline std::string_view sqlstate_suffix(std::string_view text)
{
    const std::size_t code = handler_error::find_code(text);
    return code == std::string_view::npos ? "" : text.substr(code, handler_error::code_start.size() + 6);
}

} // namespace outbox

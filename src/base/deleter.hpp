// Plain C++.
#pragma once

namespace outbox {

// Lets a std::unique_ptr own an object of a C library, which frees it with the function Release.
template <auto Release>
struct Deleter {
    void operator()(auto *object) const { Release(object); }
};

} // namespace outbox

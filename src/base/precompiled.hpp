// The standard headers, which the build compiles once and puts before every source file. Source files do not include
// this header and must compile without it. <filesystem> and <random> are left out: even precompiled, they slow every
// file down.
#ifndef OUTBOX_PRECOMPILED_HPP // GCC warns about "#pragma once" in a header that it precompiles.
#define OUTBOX_PRECOMPILED_HPP

#include <algorithm>
#include <array>
#include <atomic>
#include <charconv>
#include <chrono>
#include <cstdint>
#include <cstring>
#include <deque>
#include <exception>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <stdexcept>
#include <string>
#include <string_view>
#include <system_error>
#include <unordered_map>
#include <unordered_set>
#include <utility>
#include <variant>
#include <vector>

#endif

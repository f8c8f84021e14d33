// The hash of an ordering key, and its lane. Both are stored, and must never change (relay/message/ordering_key.hpp).
// Plain C++.
#pragma once

#include "base/fnv1a.hpp"

namespace outbox {

// Of UTF-8 text, which never contains the byte that ends each part.
constexpr std::uint64_t key_hash(std::string_view entity_type, std::string_view key)
{
    return fnv1a("\xFF", fnv1a(key, fnv1a("\xFF", fnv1a(entity_type))));
}

// From 0 to lanes - 1. The low bits of FNV-1a follow the last bytes of the text, and ids are often a multiple of
// something: the finalizer of SplitMix64 lets every bit depend on all others.
constexpr int lane_of_key(std::uint64_t key, int lanes)
{
    key = (key ^ (key >> 30)) * 0xbf58476d1ce4e5b9ULL;
    key = (key ^ (key >> 27)) * 0x94d049bb133111ebULL;
    return static_cast<int>((key ^ (key >> 31)) % static_cast<std::uint64_t>(lanes));
}

} // namespace outbox

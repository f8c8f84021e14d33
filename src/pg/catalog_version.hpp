// Which version of the extension's catalog this database has. The library serves every released one, because it is
// installed before ALTER EXTENSION UPDATE runs. C++ regime, inside a transaction.
#pragma once

#include <cstdint>
#include <string_view>

namespace outbox::pg {

enum class Catalog : std::uint8_t { v1_0, v1_1, v1_2, v1_3, v1_4, v1_5, v1_6 };

// Whether the catalog has this version or a later one. The caller must know that the extension is installed.
bool has_catalog(Catalog version);

// Otherwise throws object_not_in_prerequisite_state. `needs` starts the message, as in "handlers need".
void require_catalog(Catalog version, std::string_view needs);

} // namespace outbox::pg

// For the callers that do not include pg/encoding.hpp yet.
#pragma once

#include "pg/encoding.hpp"

namespace outbox::log {

using pg::from_utf8;
using pg::to_utf8;

} // namespace outbox::log

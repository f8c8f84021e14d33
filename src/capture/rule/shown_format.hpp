// How a payload shows a column, by the rule keys "numbers" and "mask". Server regime.
#pragma once

#include "capture/json/mask.hpp"
#include "capture/rule/rule.hpp"

namespace outbox::capture {

inline ValueFormat shown_format(const Value &numbers, const Value &mask, const char *column, const ValueFormat &plain)
{
    for (int i = 0; i < mask.count; i++)
        if (strcmp(mask.names[i], column) == 0)
            return mask_format(plain, mask.items[i]);
    return numbers.is("string") ? number_as_string(plain) : plain;
}

} // namespace outbox::capture

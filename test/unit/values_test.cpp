#include "base/values.hpp"

#include <gtest/gtest.h>

namespace outbox {
namespace {

TEST(Values, AQuantityIsConvertedToTheUnitOfItsOption)
{
    EXPECT_EQ(parse_quantity(" 2.0 ", "lanes"), 2);
    EXPECT_EQ(parse_quantity("1.5s", "milliseconds"), 1500);
    EXPECT_EQ(parse_quantity("250ms", "milliseconds"), 250);
    EXPECT_EQ(parse_quantity("2 Days", "seconds"), 172'800);
    EXPECT_EQ(parse_quantity("1h 30min", "seconds"), 5400);
    EXPECT_EQ(parse_quantity("10GB", "megabytes"), 10'240);
    for (const char *text :
         {"", "s", "1.5", "-1s", "nan", "inf", "1e300", "1 month", "10MB", "1h 30", "1ms", "1,000", "9e15 d"})
        EXPECT_FALSE(parse_quantity(text, "seconds")) << text;
    EXPECT_FALSE(parse_quantity("10M", "bytes"));
    EXPECT_FALSE(parse_quantity("5s", "lanes"));
}

} // namespace
} // namespace outbox

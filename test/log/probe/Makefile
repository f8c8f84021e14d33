# The reading side of the log as a module of its own, so that a test can drive it without a relay.
MODULE_big = outbox_log_probe
OBJS = parser.o probe.o reader.o

top = ../../..

override with_llvm = no
PG_CPPFLAGS = -I$(top)/src
PG_CXXFLAGS = -std=c++20 -fvisibility=hidden -Wall -Wextra -Werror -Wno-register -Wno-unused-parameter \
	-Wno-missing-field-initializers -MMD -MP
SHLIB_LINK = -lstdc++

PG_CONFIG ?= pg_config
PGXS := $(shell $(PG_CONFIG) --pgxs)
include $(PGXS)
-include $(OBJS:.o=.d)

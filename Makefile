# outbox_relay: PGXS build.  make && make install && make installcheck
# PG_CONFIG chooses the server; WERROR=-Werror makes warnings errors, as .ci/run does; CCACHE= turns ccache off.
# For development, UNITY=no compiles each file separately, and DEBUG_INFO=-g gives the debugger variables and types.
EXTENSION = outbox_relay
MODULE_big = outbox_relay
RELEASES = 1.0 1.1 1.2 1.3 1.4 1.5 1.6
CURRENT = 2.0
UPDATE_SQL = $(RELEASES:%=outbox_relay--%--$(CURRENT).sql)
CREATE_SQL = outbox_relay--$(CURRENT).sql
DATA_built = $(UPDATE_SQL) $(CREATE_SQL)
SOURCES = $(sort $(wildcard src/*.cpp src/*/*.cpp src/*/*/*.cpp))
REGRESS = $(patsubst sql/%.sql,%,$(sort $(wildcard sql/*.sql)))
REGRESS_OPTS = --inputdir=.
PCH = src/base/precompiled.hpp

# Most of a file's compilation goes into headers and templates that its neighbors use too. So the files of a folder are
# compiled as one translation unit, into FOLDER/unit.o.
UNITY ?= yes
COMMON_SOURCES = $(filter-out %_module.cpp,$(SOURCES))
STANDALONE := $(if $(filter no,$(UNITY)),$(COMMON_SOURCES),$(filter $(COMMON_SOURCES),$(file < src/standalone.txt)))
JOINED := $(filter-out $(STANDALONE),$(COMMON_SOURCES))
UNITS := $(addsuffix unit.o,$(sort $(dir $(JOINED))))
COMMON_OBJS = $(UNITS) $(STANDALONE:.cpp=.o)
OBJS = $(filter-out src/sender/%,$(COMMON_OBJS))
# The program that runs the modules of destinations, and the AMQP client of an inbox. It is installed next to the library, which finds it there.
SENDER = outbox_relay_sender
SENDER_OBJS = $(filter src/base/% src/sender/% src/transport/%,$(COMMON_OBJS))
# Function names and line numbers are enough for a stack trace or a profile. Without the directory's name, the objects
# are the same in every copy of the sources, so ccache can reuse those of the demo or the tests.
DEBUG_INFO ?= -g1 '-fdebug-prefix-map=$(CURDIR)=.'

# Each NAME_module.cpp is a library that only the processes that need it load. It is built if pkg-config finds
# its packages. WITH="..." chooses the modules explicitly.
PACKAGES_http = libcurl
PACKAGES_kafka = rdkafka
PACKAGES_libpq = libpq
PACKAGES_redis = hiredis
PACKAGES_schema = nlohmann_json
PACKAGES_sqs = libcurl nlohmann_json
MODULE_OBJS = $(patsubst %.cpp,%.o,$(filter %_module.cpp,$(SOURCES)))
ALL_MODULES = $(patsubst %_module.o,%,$(notdir $(MODULE_OBJS)))
WITH := $(foreach name,$(ALL_MODULES),$(shell pkg-config --exists $(PACKAGES_$(name)) && echo $(name)))
OPTIONAL_LIBS = $(WITH:%=outbox_relay_%.so)
EXTRA_CLEAN = $(foreach folder,$(sort $(dir $(SOURCES))),$(folder)*.o $(folder)*.d) $(PCH).gch outbox_relay_*.so $(SENDER)

# The server must preload the library: CREATE EXTENSION says so if it does not. C++20 is not what the LLVM
# bitcode rules of PGXS expect, and code that waits on a network gains nothing from inlining.
override with_llvm = no

PG_CXXFLAGS = -std=c++20 -fvisibility=hidden -Wall -Wextra $(WERROR) $(DEBUG_INFO) -Wno-register -Wno-unused-parameter \
	-Wno-missing-field-initializers
PG_CPPFLAGS = -I$(srcdir)/src
SHLIB_LINK = -lrabbitmq -lssl -lcrypto -lresolv -lz -lstdc++

PG_CONFIG ?= pg_config
PGXS := $(shell $(PG_CONFIG) --pgxs)
include $(PGXS)

# A script is the concatenation of the files of some folders, each in name order (CONTRIBUTING.md). It also depends on the
# folders themselves, so that removing a file builds it again.
files_of = $(foreach folder,$(wildcard $1),$(folder) $(sort $(wildcard $(folder)/*.sql)))
$(DATA_built): $(call files_of,sql/extension $(addprefix sql/extension/,tables install setup) sql/updates) Makefile
sql_of = $(filter %.sql,$(call files_of,$1))
$(CREATE_SQL):
	cat $(call sql_of,sql/extension/tables sql/extension sql/extension/install sql/extension/setup) > $@
# An update makes the changes of each later release. Of what only a new installation creates, it repeats the comments.
after = $(if $(filter $1,$(firstword $2)),$(filter-out $1,$2),$(call after,$1,$(wordlist 2,$(words $2),$2)))
$(UPDATE_SQL): outbox_relay--%--$(CURRENT).sql:
	cat sql/updates/begin.sql $(patsubst %,sql/updates/%.sql,$(call after,$*,$(RELEASES) $(CURRENT))) > $@
	awk '/^COMMENT ON/,/;$$/' $(call sql_of,sql/extension/tables sql/extension/install) >> $@
	cat $(call sql_of,sql/extension sql/extension/setup) sql/updates/end.sql >> $@

CCACHE ?= $(shell command -v ccache)
# ccache needs these two settings to work with a precompiled header.
export CCACHE_SLOPPINESS ?= pch_defines,time_macros
export CCACHE_DEPEND ?= true

# Each dependency file lies beside its object. Those of PGXS go by base name, and base names are not unique here.
# A server built with a newer GCC passes -fexcess-precision, which GCC 12 refuses for C++.
COMPILE_CXX = $(CCACHE) $(CXX) $(filter-out -fexcess-precision=%,$(CXXFLAGS)) $(CPPFLAGS) -fPIC -MD -MP

$(PCH).gch: $(PCH) Makefile
	@mkdir -p $(@D)
	$(COMPILE_CXX) -x c++-header -c -o $@ $<

$(COMMON_SOURCES:.cpp=.o): %.o: %.cpp $(PCH).gch
	$(COMPILE_CXX) -include $(PCH) -c -o $@ $<

# The unit's other files are included before its first. GCC takes them for headers, and would warn about their local
# types. Clang does not know that warning. The unit's dependency file also gets the list of its files, and an empty rule
# for the first, as -MP writes for the others.
members_of = $(filter $(JOINED),$(sort $(wildcard $(dir $1)*.cpp)))
$(UNITS): members = $(call members_of,$@)
$(UNITS): $(PCH).gch
	$(COMPILE_CXX) -Wno-unknown-warning-option -Wno-subobject-linkage -include $(PCH) \
		$(addprefix -include ,$(wordlist 2,$(words $(members)),$(members))) -c -o $@ $(firstword $(members))
	@printf '%s\n' '$(firstword $(members)):' 'compiled_into_$@ = $(members)' >> $(@:.o=.d)

$(MODULE_OBJS): %_module.o: %_module.cpp Makefile
	@mkdir -p $(@D)
	$(COMPILE_CXX) $(shell pkg-config --cflags $(PACKAGES_$(*F))) -c -o $@ $<

$(foreach name,$(WITH),$(eval outbox_relay_$(name).so: $(filter %/$(name)_module.o,$(MODULE_OBJS))))
# The main library hides its symbols, so a module links the objects of src/base that it calls.
outbox_relay_sqs.so: src/base/option_grammar.o src/base/values.o
$(OPTIONAL_LIBS): outbox_relay_%.so:
	$(CXX) -shared $(LDFLAGS) -o $@ $^ $(shell pkg-config --libs $(PACKAGES_$*))

$(SENDER): $(SENDER_OBJS)
	$(CXX) $(LDFLAGS) $(LDFLAGS_EX) -o $@ $^ -lrabbitmq -lssl -lcrypto -lresolv -ldl -pthread

.PHONY: install-modules uninstall-modules
all: $(OPTIONAL_LIBS) $(SENDER)
install: install-modules
uninstall: uninstall-modules
install-modules: $(OPTIONAL_LIBS) $(SENDER) installdirs-lib
	$(INSTALL_PROGRAM) $(SENDER) '$(DESTDIR)$(pkglibdir)/'
	$(if $(OPTIONAL_LIBS),$(INSTALL_SHLIB) $(OPTIONAL_LIBS) '$(DESTDIR)$(pkglibdir)/')
	@$(foreach name,$(filter-out $(WITH),$(ALL_MODULES)),echo "Skipped the optional module $(name), which needs $(PACKAGES_$(name)).";)
uninstall-modules:
	rm -f $(ALL_MODULES:%='$(DESTDIR)$(pkglibdir)/outbox_relay_%.so') '$(DESTDIR)$(pkglibdir)/$(SENDER)'

-include $(SOURCES:.cpp=.d) $(UNITS:.o=.d) $(PCH).d

# Dates do not show that a folder has lost a file, or has gained an old one.
differ = $(filter-out $1,$2)$(filter-out $2,$1)
.PHONY: members-changed
$(foreach unit,$(UNITS),$(if $(call differ,$(compiled_into_$(unit)),$(call members_of,$(unit))),$(unit))): members-changed

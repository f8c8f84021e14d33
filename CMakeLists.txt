# The same sources as the Makefile, for development: unit tests, sanitizers, compile_commands.json, clang-tidy.
# The Makefile is what installs the extension.
#
#   cmake -B build -DSANITIZE=address,undefined && cmake --build build && ctest --test-dir build
cmake_minimum_required(VERSION 3.20)
project(outbox_relay LANGUAGES CXX)

set(PG_CONFIG pg_config CACHE STRING "pg_config of the server to build for")
set(SANITIZE "" CACHE STRING "Sanitizers for the unit tests and benchmarks, separated by commas: address,undefined")
option(BUILD_MODULE "Build the module, too (needs the server's headers)" ON)

set(CMAKE_CXX_STANDARD 20)
set(CMAKE_CXX_STANDARD_REQUIRED ON)
set(CMAKE_CXX_EXTENSIONS OFF)
set(CMAKE_EXPORT_COMPILE_COMMANDS ON)
if(NOT CMAKE_BUILD_TYPE)
    set(CMAKE_BUILD_TYPE RelWithDebInfo)
endif()

find_program(CCACHE ccache)
if(CCACHE AND NOT DEFINED CMAKE_CXX_COMPILER_LAUNCHER)
    set(CMAKE_CXX_COMPILER_LAUNCHER env CCACHE_SLOPPINESS=pch_defines,time_macros CCACHE_DEPEND=true ${CCACHE})
endif()

find_package(PkgConfig REQUIRED)
pkg_check_modules(RABBITMQ REQUIRED IMPORTED_TARGET librabbitmq)
find_package(OpenSSL REQUIRED)
find_package(GTest REQUIRED)
find_package(Threads REQUIRED)

add_library(warnings INTERFACE)
target_compile_options(warnings INTERFACE -Wall -Wextra -Werror -Wno-missing-field-initializers)

# What needs no server. Built without the server's headers, so that the compiler enforces it.
file(GLOB_RECURSE PLAIN_SOURCES CONFIGURE_DEPENDS
    src/base/*.cpp src/transport/*.cpp src/relay/flow/*.cpp src/relay/message/*.cpp)
list(FILTER PLAIN_SOURCES EXCLUDE REGEX "_module\\.cpp$")
list(APPEND PLAIN_SOURCES
    src/capture/event/trace_context.cpp
    src/relay/broker/credentials_text.cpp
    src/relay/broker/protocols.cpp
    src/relay/broker/queue_options.cpp
    src/relay/broker/server_options.cpp
    src/relay/broker/sqs_options.cpp
    src/log/event_id.cpp
    src/log/read/position.cpp
    src/log/read/settled_times.cpp
    src/stats/openmetrics.cpp
    src/relay/webhook/header_options.cpp
    src/relay/webhook/request.cpp
    src/relay/webhook/retry_policy.cpp
    src/relay/webhook/scheduler.cpp
    src/relay/webhook/scheduler_transforms.cpp
    src/relay/webhook/signature.cpp)
add_library(plain STATIC ${PLAIN_SOURCES})
target_include_directories(plain PUBLIC src)
target_precompile_headers(plain PRIVATE src/base/precompiled.hpp)
target_link_libraries(plain PUBLIC PkgConfig::RABBITMQ OpenSSL::SSL resolv PRIVATE warnings)
if(SANITIZE)
    # GCC's maybe-uninitialized goes wrong on instrumented code (GCC bug 105562).
    target_compile_options(plain PUBLIC -fsanitize=${SANITIZE} -fno-sanitize-recover=all -fno-omit-frame-pointer
        -Wno-maybe-uninitialized)
    target_link_options(plain PUBLIC -fsanitize=${SANITIZE})
endif()

enable_testing()
include(GoogleTest)
file(GLOB UNIT_TESTS CONFIGURE_DEPENDS test/unit/*.cpp)
add_executable(unit_tests ${UNIT_TESTS})
target_include_directories(unit_tests PRIVATE test/unit)
# Compiling the tests takes longer than running them.
target_precompile_headers(unit_tests PRIVATE <gtest/gtest.h> src/base/precompiled.hpp)
target_compile_options(unit_tests PRIVATE -O0 -g1)
target_link_libraries(unit_tests PRIVATE plain warnings GTest::gtest_main Threads::Threads)
gtest_discover_tests(unit_tests DISCOVERY_TIMEOUT 60 PROPERTIES TIMEOUT 600)

file(GLOB BENCHMARKS CONFIGURE_DEPENDS bench/*.cpp)
foreach(source ${BENCHMARKS})
    get_filename_component(name ${source} NAME_WE)
    add_executable(${name} ${source})
    target_link_libraries(${name} PRIVATE plain warnings)
endforeach()
target_link_libraries(bare_http PRIVATE curl)
target_link_libraries(bare_destinations PRIVATE hiredis rdkafka)

if(BUILD_MODULE)
    execute_process(COMMAND ${PG_CONFIG} --includedir-server
        OUTPUT_VARIABLE PG_INCLUDE OUTPUT_STRIP_TRAILING_WHITESPACE COMMAND_ERROR_IS_FATAL ANY)
    file(GLOB_RECURSE MODULE_SOURCES CONFIGURE_DEPENDS src/*.cpp)
    list(FILTER MODULE_SOURCES EXCLUDE REGEX "_module\\.cpp$") # the Makefile builds these as separate libraries
    add_library(outbox_relay MODULE ${MODULE_SOURCES})
    set_target_properties(outbox_relay PROPERTIES PREFIX "" CXX_VISIBILITY_PRESET hidden)
    target_include_directories(outbox_relay PRIVATE src)
    target_include_directories(outbox_relay SYSTEM PRIVATE ${PG_INCLUDE})
    target_compile_definitions(outbox_relay PRIVATE _GNU_SOURCE)
    target_compile_options(outbox_relay PRIVATE -Wno-register -Wno-unused-parameter)
    target_link_libraries(outbox_relay PRIVATE warnings PkgConfig::RABBITMQ OpenSSL::SSL resolv z)
endif()

# For development: unit tests, benchmark programs, sanitizers and compile_commands.json. The Makefile builds the extension.
#
#   cmake -S . -B build -DSANITIZE=address,undefined && cmake --build build && ctest --test-dir build
cmake_minimum_required(VERSION 3.20)
project(outbox_relay LANGUAGES CXX)

set(PG_CONFIG pg_config CACHE STRING "pg_config of the server to build for")
set(SANITIZE "" CACHE STRING "Sanitizers for the unit tests and benchmarks, separated by commas: address,undefined")
message(STATUS "CMake builds only the unit tests and benchmark programs. Run make to build the extension")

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
pkg_check_modules(JSON REQUIRED IMPORTED_TARGET nlohmann_json)
find_package(OpenSSL REQUIRED)

add_library(warnings INTERFACE)
target_compile_options(warnings INTERFACE -Wall -Wextra -Werror -Wno-missing-field-initializers)

# What needs no server. Built without the server's headers, so that the compiler enforces it.
file(GLOB_RECURSE PLAIN_SOURCES CONFIGURE_DEPENDS
    src/base/*.cpp src/sender/*.cpp src/transport/*.cpp src/relay/flow/*.cpp src/relay/message/*.cpp)
list(FILTER PLAIN_SOURCES EXCLUDE REGEX "_(module|main)\\.cpp$")
list(APPEND PLAIN_SOURCES
    src/capture/event/sql_comments.cpp
    src/capture/event/trace_context.cpp
    src/inbox/inbox_options.cpp
    src/jobs/job_options.cpp
    src/relay/broker/credentials_text.cpp
    src/relay/broker/protocols.cpp
    src/relay/broker/queue_options.cpp
    src/relay/broker/server_options.cpp
    src/log/event_id.cpp
    src/log/read/overtaking.cpp
    src/log/read/position.cpp
    src/log/read/settled_times.cpp
    src/stats/openmetrics.cpp
    src/relay/webhook/access_token.cpp
    src/relay/webhook/bulk_response.cpp
    src/relay/webhook/credentials.cpp
    src/relay/webhook/event_context.cpp
    src/relay/webhook/header_options.cpp
    src/relay/webhook/mirror.cpp
    src/relay/webhook/request.cpp
    src/relay/webhook/retry_policy.cpp
    src/relay/webhook/routes.cpp
    src/relay/webhook/scheduler.cpp
    src/relay/webhook/scheduler_deferral.cpp
    src/relay/webhook/scheduler_requests.cpp
    src/relay/webhook/scheduler_transforms.cpp
    src/relay/webhook/signature.cpp
    src/relay/webhook/url.cpp
    src/relay/webhook/webhook_options.cpp)
# As in the Makefile, the files of a folder are compiled as one translation unit.
file(STRINGS src/standalone.txt STANDALONE REGEX "^src/")
foreach(source IN LISTS PLAIN_SOURCES)
    string(REPLACE "${PROJECT_SOURCE_DIR}/" "" source ${source})
    if(NOT source IN_LIST STANDALONE)
        get_filename_component(folder ${source} DIRECTORY)
        string(MAKE_C_IDENTIFIER ${folder} group)
        set_source_files_properties(${source} PROPERTIES UNITY_GROUP ${group})
    endif()
endforeach()
add_library(plain STATIC ${PLAIN_SOURCES})
set_target_properties(plain PROPERTIES UNITY_BUILD ON UNITY_BUILD_MODE GROUP)
target_include_directories(plain PUBLIC src)
target_compile_options(plain PRIVATE $<$<CXX_COMPILER_ID:GNU>:-Wno-subobject-linkage>)
target_precompile_headers(plain PRIVATE src/base/precompiled.hpp)
target_link_libraries(plain PUBLIC PkgConfig::JSON PkgConfig::RABBITMQ OpenSSL::SSL resolv PRIVATE warnings)
if(SANITIZE)
    # GCC's maybe-uninitialized goes wrong on instrumented code (GCC bug 105562).
    target_compile_options(plain PUBLIC -fsanitize=${SANITIZE} -fno-sanitize-recover=all -fno-omit-frame-pointer
        $<$<CXX_COMPILER_ID:GNU>:-Wno-maybe-uninitialized>)
    target_link_options(plain PUBLIC -fsanitize=${SANITIZE})
endif()

find_package(GTest QUIET)
if(GTest_FOUND)
    find_package(Threads REQUIRED)
    enable_testing()
    include(GoogleTest)
    file(GLOB UNIT_TESTS CONFIGURE_DEPENDS test/unit/*.cpp)
    add_executable(unit_tests ${UNIT_TESTS})
    target_include_directories(unit_tests PRIVATE test/unit)
    # Compiling the tests takes longer than running them.
    target_precompile_headers(unit_tests PRIVATE <gtest/gtest.h> <base/precompiled.hpp>)
    target_compile_options(unit_tests PRIVATE -O0 -g1)
    target_link_libraries(unit_tests PRIVATE plain warnings GTest::gtest_main Threads::Threads)
    gtest_discover_tests(unit_tests DISCOVERY_TIMEOUT 60 PROPERTIES TIMEOUT 600)
else()
    message(STATUS "Skipped the unit tests, which need GoogleTest (libgtest-dev)")
endif()

# test/fuzz/run builds these with Clang.
if(SANITIZE MATCHES fuzzer-no-link)
    foreach(name parsers sender_replies)
        add_executable(${name} test/fuzz/${name}.cpp)
        target_precompile_headers(${name} PRIVATE src/base/precompiled.hpp)
        target_link_libraries(${name} PRIVATE plain -fsanitize=fuzzer)
    endforeach()
endif()

# Further arguments are the pkg-config packages that the program needs.
function(add_benchmark name)
    pkg_check_modules(${name} QUIET IMPORTED_TARGET librabbitmq ${ARGN})
    if(NOT ${name}_FOUND)
        message(STATUS "Skipped the benchmark program ${name}, which needs ${ARGN}")
        return()
    endif()
    add_executable(${name} bench/${name}.cpp)
    target_link_libraries(${name} PRIVATE plain warnings PkgConfig::${name})
endfunction()
add_benchmark(bare_publisher)
add_benchmark(bare_consumer)
add_benchmark(bare_http libcurl)
add_benchmark(bare_destinations hiredis rdkafka)

# This target is not built by default. It puts the extension's other sources into compile_commands.json.
execute_process(COMMAND ${PG_CONFIG} --includedir-server
    OUTPUT_VARIABLE PG_INCLUDE OUTPUT_STRIP_TRAILING_WHITESPACE ERROR_QUIET)
if(PG_INCLUDE)
    file(GLOB_RECURSE SERVER_SOURCES CONFIGURE_DEPENDS src/*.cpp)
    add_library(server_code OBJECT EXCLUDE_FROM_ALL ${SERVER_SOURCES})
    target_include_directories(server_code PRIVATE src)
    target_include_directories(server_code SYSTEM PRIVATE ${PG_INCLUDE})
    target_compile_definitions(server_code PRIVATE _GNU_SOURCE)
    target_compile_options(server_code PRIVATE -Wno-register -Wno-unused-parameter)
    target_link_libraries(server_code PRIVATE warnings)
endif()

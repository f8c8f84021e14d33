#pragma once

#include <cstdint>
#include <cstdio>
#include <memory>
#include <string>

#include <unistd.h>

namespace outbox {

// The bytes that a process has resident and shares with no other; 0 if that is unknown. `process` is a PID or "self".
inline std::int64_t private_memory(const std::string &process)
{
    const std::string path = "/proc/" + process + "/statm";
    const std::unique_ptr<std::FILE, int (*)(std::FILE *)> file(std::fopen(path.c_str(), "r"), &std::fclose);
    long long resident = 0;
    long long shared = 0;
    if (!file || std::fscanf(file.get(), "%*d %lld %lld", &resident, &shared) != 2) // NOLINT(cert-err34-c)
        return 0;
    return (resident - shared) * sysconf(_SC_PAGESIZE);
}

} // namespace outbox

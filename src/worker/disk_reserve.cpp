#include "worker/disk_reserve.hpp"

#include <fcntl.h>
#include <filesystem>
#include <unistd.h>

extern "C" {
#include "catalog/pg_tablespace_d.h"
}

namespace outbox::worker {

namespace {

constexpr std::uintmax_t reserve_size = 8 << 20;
constexpr std::uintmax_t portion = 128 << 10;

// Base backups, pg_rewind and pg_checksums skip names with this prefix. The databases of the default tablespace share
// one file. Elsewhere it lies in the database's directory, or it would outlive the database and block DROP TABLESPACE.
std::filesystem::path reserve_path()
{
    return std::filesystem::path(MyDatabaseTableSpace == DEFAULTTABLESPACE_OID ? "base" : DatabasePath) /
           "pgsql_tmp_outbox_relay_reserve";
}

std::uintmax_t current_size()
{
    std::error_code missing;
    const std::uintmax_t size = std::filesystem::file_size(reserve_path(), missing);
    return missing ? 0 : size;
}

} // namespace

bool has_disk_room()
{
    std::error_code failed;
    return std::filesystem::space(reserve_path().parent_path(), failed).available >= 2 * reserve_size && !failed;
}

// Without a reserve, everything but the recovery from a full disk still works, so failures are ignored.
void refill_disk_reserve()
{
    if (current_size() >= reserve_size || !has_disk_room())
        return;
    const int file = open(reserve_path().c_str(), O_WRONLY | O_CREAT | O_CLOEXEC, S_IRUSR | S_IWUSR);
    if (file < 0)
        return;
    (void)posix_fallocate(file, 0, reserve_size);
    close(file);
}

bool spend_disk_reserve(DiskNeed need)
{
    constexpr std::array<std::uintmax_t, 3> left_for_others{reserve_size / 2, reserve_size / 4, 0};
    const std::uintmax_t size = current_size();
    if (size < left_for_others.at(static_cast<std::size_t>(need)) + portion)
        return false;
    std::error_code failed;
    std::filesystem::resize_file(reserve_path(), size - portion, failed);
    return !failed;
}

} // namespace outbox::worker

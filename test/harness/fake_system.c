// Preloaded into a server, this replaces the system's certificate authorities with those in the directory SYSTEM_CAS, and makes
// the lookup of names that end in .silent.test hang, as if their name server did not answer. Nothing is sent for them.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <limits.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define REAL(function) ((__typeof__(&function))dlsym(RTLD_NEXT, #function))

static const char *replaced(const char *path)
{
    static const char directory[] = "/etc/ssl/certs/";
    static __thread char buffer[PATH_MAX];
    if (strcmp(path, "/usr/lib/ssl/cert.pem") == 0) // OpenSSL's link to the bundle
        path = "/etc/ssl/certs/ca-certificates.crt";
    if (strncmp(path, directory, strlen(directory)) != 0)
        return path;
    snprintf(buffer, sizeof buffer, "%s/%s", getenv("SYSTEM_CAS"), path + strlen(directory));
    return buffer;
}

FILE *fopen(const char *path, const char *mode)
{
    return REAL(fopen)(replaced(path), mode);
}

FILE *fopen64(const char *path, const char *mode)
{
    return REAL(fopen64)(replaced(path), mode);
}

int stat(const char *path, struct stat *result)
{
    return REAL(stat)(replaced(path), result);
}

int lstat(const char *path, struct stat *result)
{
    return REAL(lstat)(replaced(path), result);
}

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **result)
{
    if (name != NULL && strstr(name, ".silent.test") != NULL) {
        sleep(70);
        return EAI_AGAIN;
    }
    return REAL(getaddrinfo)(name != NULL && strcmp(name, "healthy.test") == 0 ? "127.0.0.1" : name, service, hints, result);
}

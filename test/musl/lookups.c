// A library for LD_PRELOAD that gives two host names special lookups.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <string.h>
#include <unistd.h>

// Touches the stack from the top down, so that an overflow hits the guard page.
static void use_a_megabyte_of_stack(void)
{
    volatile char space[1024 * 1024];
    for (size_t left = sizeof space; left > 0; --left)
        space[left - 1] = 0;
}

int getaddrinfo(const char *host, const char *port, const struct addrinfo *hints, struct addrinfo **result)
{
    while (host != NULL && strcmp(host, "silent.test") == 0)
        pause();
    if (host != NULL && strcmp(host, "deep.test") == 0) {
        use_a_megabyte_of_stack();
        host = "127.0.0.1";
    }
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    return real(host, port, hints, result);
}

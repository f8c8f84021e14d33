// Preloaded into a server, this gives its senders the faults of a client library. senders.py has the same constants.
#define _GNU_SOURCE
#include <errno.h>
#include <signal.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { lane_descriptor = 3 };
static const char poison[] = "crashes the client library";
static int is_sender;

static void grow(int signal)
{
    mmap(NULL, 200 << 20, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_POPULATE, -1, 0);
}

static void babble(int signal)
{
    static const char nonsense[] = "this is not a frame of the protocol";
    syscall(SYS_write, lane_descriptor, nonsense, sizeof nonsense);
}

__attribute__((constructor)) static void start(void)
{
    is_sender = strcmp(program_invocation_short_name, "outbox_relay_sender") == 0;
    if (is_sender) {
        signal(SIGUSR1, grow);
        signal(SIGUSR2, babble);
    }
}

static void crash_at_poison(int socket, const void *bytes, size_t size)
{
    if (is_sender && socket != lane_descriptor && memmem(bytes, size, poison, strlen(poison)) != NULL)
        raise(SIGSEGV);
}

ssize_t send(int socket, const void *bytes, size_t size, int flags)
{
    crash_at_poison(socket, bytes, size);
    return sendto(socket, bytes, size, flags, NULL, 0);
}

// librdkafka calls this in threads that block all signals.
ssize_t sendmsg(int socket, const struct msghdr *message, int flags)
{
    sigset_t segmentation_fault;
    sigemptyset(&segmentation_fault);
    sigaddset(&segmentation_fault, SIGSEGV);
    pthread_sigmask(SIG_UNBLOCK, &segmentation_fault, NULL);
    for (size_t part = 0; part < message->msg_iovlen; ++part)
        crash_at_poison(socket, message->msg_iov[part].iov_base, message->msg_iov[part].iov_len);
    return syscall(SYS_sendmsg, socket, message, flags);
}

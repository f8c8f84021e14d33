"""Processes: who they run as, where they listen, what they use, how they end."""

import atexit
import os
import pwd
import random
import signal
import socket
import subprocess
from contextlib import contextmanager, suppress

from harness.waiting import wait_until


def server_user():
    """The passwd entry of the user that servers run as, because none runs as root. None: they run as the current user."""
    if os.geteuid() != 0:
        return None
    for name in ("postgres", "nobody"):
        try:
            return pwd.getpwnam(name)
        except KeyError:
            continue
    raise RuntimeError("running as root, and there is neither a user postgres nor nobody to run servers as")


def as_server_user(command):
    """Popen can also change the user, but it then has to copy this whole process."""
    user = server_user()
    return ["setpriv", f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--clear-groups", *command] if user else command


def own(path):
    """Gives path to the user that servers run as."""
    if user := server_user():
        os.chown(path, user.pw_uid, user.pw_gid)


def environment(**more):
    """This process's environment without what would lead a client to somebody else's server."""
    kept = {k: v for k, v in os.environ.items() if not k.startswith(("PG", "RABBITMQ_", "ERL_", "PYTHONPYCACHEPREFIX"))}
    return {**kept, "LC_ALL": "C.UTF-8", "TZ": "UTC", "PYTHONDONTWRITEBYTECODE": "1", **more}


def run(command, timeout=60, check=True, **options):
    """Runs a command as the servers' user; returns its CompletedProcess with text output."""
    options = {"env": environment(), "cwd": "/", **options}
    done = subprocess.run(as_server_user(command), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
                          text=True, timeout=timeout, **options)
    if check and done.returncode != 0:
        raise RuntimeError(f"{' '.join(command)} ended with {done.returncode}:\n{done.stdout}")
    return done


def start(command, log, env):
    """Starts a server as its user in a session of its own (Ctrl-C at the terminal is ours to handle)."""
    with open(log, "ab") as out:
        process = subprocess.Popen(as_server_user(command), stdin=subprocess.DEVNULL, stdout=out, stderr=subprocess.STDOUT,
                                   env=env, cwd="/", start_new_session=True)
    atexit.register(end, process)       # Ctrl-C can come before the caller has arranged to stop it
    return process


_reservations = []


def free_port():
    """A free port of 127.0.0.1, below the range from which the kernel hands out client ports.

    An abstract Unix socket reserves the number against other test processes, also while its server is stopped. Only the
    newest reservations are kept, to stay within the limit of open files.
    """
    for _ in range(200):
        port = random.randrange(15000, 30000)
        with socket.socket() as probe, socket.socket(socket.AF_UNIX) as reservation:
            try:
                reservation.bind(f"\0outbox_relay-port-{port}")
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
            _reservations.append(reservation.dup())
            if len(_reservations) > 500:
                _reservations.pop(0).close()
            return port
    raise RuntimeError("no free port found on 127.0.0.1")


def _stat_fields(pid):
    """The fields of /proc/PID/stat after the command's name, which can contain spaces."""
    with open(f"/proc/{pid}/stat", encoding="utf-8", errors="replace") as stat:
        return stat.read().rpartition(")")[2].split()


def state(pid):
    """The letter that ps shows, such as T for a stopped process. X: it is gone."""
    try:
        return _stat_fields(pid)[0]
    except (FileNotFoundError, ProcessLookupError):
        return "X"


def alive(pid):
    """True while the process runs; one that only waits to be reaped has ended."""
    return state(pid) not in "ZX"


def children(pid):
    try:
        with open(f"/proc/{pid}/task/{pid}/children", encoding="ascii") as listed:
            return [int(child) for child in listed.read().split()]
    except (FileNotFoundError, ProcessLookupError):
        return []


def senders(*lanes):
    """The sender processes of these lanes, also those that wait to be reaped."""
    return [pid for lane in lanes for pid in children(lane) if name(pid) == "outbox_relay_se"]


def name(pid):
    """The first 15 characters of the program's name; empty: it is gone."""
    try:
        with open(f"/proc/{pid}/comm", encoding="utf-8", errors="replace") as command:
            return command.read().strip()
    except (FileNotFoundError, ProcessLookupError):
        return ""


def title(pid):
    """What ps shows as its command; empty: it is gone."""
    try:
        with open(f"/proc/{pid}/cmdline", encoding="utf-8", errors="replace") as command:
            return command.read().replace("\0", " ").strip()
    except (FileNotFoundError, ProcessLookupError):
        return ""


def send_signal(pid, number):
    with suppress(ProcessLookupError):
        os.kill(pid, number)


def wait_ended(pids, timeout=30):
    wait_until(lambda: not any(alive(pid) for pid in pids), timeout, f"end of processes {pids}")


def end(process, sig=signal.SIGTERM, timeout=30):
    """Ends a child that start() made; with SIGKILL if it does not listen."""
    if process.poll() is None:
        process.send_signal(sig)
        try:
            process.wait(timeout)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait(10)


@contextmanager
def frozen(*pids, stop=lambda pid: os.kill(pid, signal.SIGSTOP)):
    """kill -STOP: the processes keep their connections, but answer nothing."""
    for pid in pids:
        stop(pid)
    try:
        yield
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)


def cpu_seconds(pid):
    """User and system time the process has used."""
    return sum(map(int, _stat_fields(pid)[11:13])) / os.sysconf("SC_CLK_TCK")


def reaped_cpu_seconds(pid):
    """User and system time of the process's children that have exited."""
    return sum(map(int, _stat_fields(pid)[13:15])) / os.sysconf("SC_CLK_TCK")


def anonymous_memory(pid):
    """RssAnon in bytes: the process's own memory, without the shared buffers it has touched. 0: it is gone."""
    try:
        with open(f"/proc/{pid}/status", encoding="utf-8", errors="replace") as status:
            for line in status:
                if line.startswith("RssAnon:"):
                    return int(line.split()[1]) * 1024
    except (FileNotFoundError, ProcessLookupError):
        pass
    return 0

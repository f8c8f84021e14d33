"""PgBouncer in transaction mode, in front of a test server."""

import shutil
from contextlib import contextmanager

from harness import processes
from harness.waiting import wait_until


@contextmanager
def pgbouncer(pg, user, pool_size, password="", login_retry=15):
    """Yields its port. It resets nothing between transactions, so a session-level setting reaches the next client."""
    port = processes.free_port()
    users, config, log = (pg.directory / name for name in ("pgbouncer.users", "pgbouncer.ini", "pgbouncer.log"))
    users.write_text(f'"{user}" "{password}"\n', encoding="utf-8")
    config.write_text(f"""\
[databases]
* = host=127.0.0.1 port={pg.port}

[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
auth_type = {"scram-sha-256" if password else "trust"}
auth_file = {users}
admin_users = {user}
pool_mode = transaction
default_pool_size = {pool_size}
server_login_retry = {login_retry}
""", encoding="utf-8")
    process = processes.start([shutil.which("pgbouncer") or "/usr/sbin/pgbouncer", str(config)], log, processes.environment())
    try:
        wait_until(lambda: "process up" in log.read_text(encoding="utf-8"), what=f"PgBouncer has started (see {log})")
        yield port
    finally:
        processes.end(process)

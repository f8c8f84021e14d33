"""Runs a command beside a private server with the extension in its database postgres; ends the server after it.

    python3 -m harness.with_server PG_CONFIG DIRECTORY COMMAND...

The command finds the server through PGHOST, PGPORT, PGUSER and PGDATABASE. Its exit code is passed on, unless the
server logged a fault.
"""

import os
import signal
import subprocess
import sys
from pathlib import Path

from harness.postgres import Postgres


def main(pg_config, directory, *command):
    def interrupt(*_):
        raise KeyboardInterrupt

    signal.signal(signal.SIGTERM, interrupt)
    server = Postgres(Path(directory), pg_config).create()
    try:
        server.start()
        server.execute("CREATE EXTENSION outbox_relay")
        status = subprocess.run(command, env=os.environ | server.client_variables(user="postgres"), check=False).returncode
    finally:
        server.remove()
    for fault in server.faults():
        print(f"The server logged: {fault}")
    return status or int(bool(server.faults()))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

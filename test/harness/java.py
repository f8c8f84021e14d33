"""Compiles the JDBC programs, with all warnings as errors, against Debian's driver."""

import subprocess

from harness import build

SOURCES = [build.SOURCE / "examples/consumers/ReceiveWithJdbc.java", build.SOURCE / "test/drivers/Receive.java"]


def command(directory):
    """The name of a class comes next."""
    subprocess.run(["javac", "-Xlint:all", "-Werror", "-d", directory, *SOURCES], check=True)
    return ["java", "-cp", f"/usr/share/java/postgresql.jar:{directory}"]


def url(pg, user):
    return f"jdbc:postgresql://127.0.0.1:{pg.port}/postgres?user={user}"

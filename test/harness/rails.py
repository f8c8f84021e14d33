"""Rails 7.2 from the sources of Debian 13. Debian 12 has Rails 6.1, whose packages only bring the gems that Rails 7.2 needs."""

import subprocess
from pathlib import Path

from harness import build


def trixie_source(package: str) -> Path:
    return build.installed_once(f"{package}-trixie", lambda path: subprocess.run(
        [build.SOURCE / "test/fetch-source", package, path, "trixie"], check=True))


def ruby_with_rails() -> list[str]:
    """The path of a program comes next."""
    libraries = [*trixie_source("rails").glob("*/lib"), trixie_source("ruby-rails-html-sanitizer") / "lib"]
    return ["ruby", *(f"-I{library}" for library in libraries)]

"""Runs the linters and type checkers on the files added since release 1.0: `bash test/run lint`."""

import hashlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import build, node
from harness.cpp_files import translation_unit, with_headers

FOLDERS = (".ci", "bench", "container", "debian", "demo", "docs", "examples", "monitoring", "python", "src", "test")

# The static analyzer follows the paths of a function until it has this many states. With its default of 225,000, it takes
# as long as all other checks together. `bash test/run lint --depth=long` keeps the default.
ANALYZER_LIMIT = ["-Xclang", "-analyzer-config", "-Xclang", "max-nodes=40000"]


def new_files() -> list[str]:
    exempt = set(Path(__file__).with_name("exempt.txt").read_text(encoding="utf-8").splitlines()[1:])
    present = {str(path) for folder in FOLDERS for path in Path(folder).rglob("*") if path.is_file()}
    if exempt - present:
        sys.exit(f"test/lint/exempt.txt lists files that were moved or deleted: {', '.join(sorted(exempt - present))}")
    return sorted(present - exempt)


def check(command: list[str], files: list[str]) -> bool:
    return not files or subprocess.run([*command, *files], check=False).returncode == 0


def compiler_flags() -> list[str]:
    return ["-xc++", "-std=c++20", "-w", "-Wno-register", "-D_GNU_SOURCE", "-Isrc", "-Itest/unit",
            "-isystem", build.ask(build.system_pg_config(), "includedir-server"),
            "-isystem", build.ask(build.system_pg_config(), "includedir")]


def write_unit(directory: str, files: list[str]) -> str:
    """A translation unit of the files. The static analyzer checks included sources only if the unit has such a name."""
    unit = Path(directory, f"UnifiedSource-{files[0].replace('/', '-')}.cpp")
    unit.write_text("".join(f'#include "{Path(file).absolute()}" // NOLINT\n' for file in files), encoding="utf-8")
    return str(unit)


def units_of(sources: list[str]) -> list[list[str]]:
    """Groups the sources as the Makefile does, because clang-tidy spends most of its time on the standard headers."""
    units = defaultdict(list)
    for file in sources:
        units[translation_unit(file)].append(file)
    return sorted(units.values(), key=len, reverse=True)


def tidy(files: list[str], header_filter: str, flags: list[str]) -> bool:
    """A pass is remembered until the files, their headers or the checks change."""
    paths = [".clang-tidy", *with_headers(files)]
    inputs = b"".join(Path(path).read_bytes() for path in paths) + " ".join(flags).encode()
    stamp = build.directory().parent / "tidy" / hashlib.sha256(inputs).hexdigest()
    with tempfile.TemporaryDirectory() as directory:
        unit = write_unit(directory, files) if len(files) > 1 else files[0]
        command = ["clang-tidy", "--quiet", "--config-file=.clang-tidy", f"--header-filter={header_filter}", unit, "--"]
        if not stamp.exists() and check(command, flags):
            stamp.parent.mkdir(exist_ok=True)
            stamp.touch()
    return stamp.exists()


def check_javascript(files: list[str]) -> bool:
    modules = node.environment()["NODE_PATH"]
    with tempfile.TemporaryDirectory(dir=Path(modules).parent) as directory:     # where tsc finds the packages
        copies = [shutil.copy(file, directory) for file in files]
        return all([check([f"{modules}/.bin/eslint", "--no-eslintrc", "--config=test/node/eslintrc.json"], files),
                    check([f"{modules}/.bin/tsc", "--noEmit", "--allowJs", "--checkJs", "--strict", "--skipLibCheck",
                           "--target", "es2022", "--module", "node16"], copies)])


def check_workflows() -> bool:
    """Debian has no actionlint."""
    prefix = build.directory().parent / "actionlint"
    if not prefix.exists() and not shutil.which("actionlint") and shutil.which("micromamba"):
        subprocess.run(["micromamba", "create", "-qy", "-p", prefix, "-c", "conda-forge", "actionlint"], check=True)
    program = shutil.which("actionlint") or shutil.which(prefix / "bin" / "actionlint")
    if not program:
        print("Skipped the workflows: install actionlint or micromamba to check them")
    return not program or check([program], [str(path) for path in Path(".github/workflows").iterdir()])


def main(depths: str = "") -> int:
    os.chdir(build.SOURCE)
    files = new_files()
    python = [file for file in files if file.endswith(".py")]
    shell = [file for file in files if re.match(rb"#!.*\b(ba)?sh\b", Path(file).read_bytes())]
    headers = [file for file in files if file.endswith(".hpp")]
    sources = [file for file in files if file.endswith(".cpp")]
    lone_headers = sorted(set(headers) - set(with_headers(sources)))

    results = [check([sys.executable, "-m", "flake8", "--max-line-length=132"], python), check(["shellcheck"], shell)]
    # Imported files of 1.0 have no annotations and are not checked. With a cache of older sources, mypy 1.0 reports false errors.
    results.append(check(["env", "MYPYPATH=test:python/src", sys.executable, "-m", "mypy", "--strict",
                          "--allow-untyped-calls", "--allow-subclassing-any",
                          "--follow-imports=silent", "--ignore-missing-imports", f"--cache-dir={os.devnull}"],
                         [file for file in python if not file.startswith("test/") and not file.endswith("/tests.py")]))
    results.append(check_javascript([file for file in files if file.endswith(".js")]))
    results.append(check_workflows())
    flags = compiler_flags() + ([] if "long" in depths.split(",") else ANALYZER_LIMIT)
    units = units_of(sources) + [[header] for header in lone_headers]
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        results += pool.map(lambda unit: tidy(unit, "|".join(headers + unit), flags), units)
    print(f"Linted {len(sources) + len(headers)} C++, {len(python)} Python and {len(shell)} shell files")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

"""Runs JavaScript with the packages of test/node, which are installed once into the build directory."""

import hashlib
import json
import os
import shutil
import subprocess
from pathlib import Path
from typing import NamedTuple

from harness import build, virtualenvs


class Packages(NamedTuple):
    manifest: Path
    node_version: str | None = None     # from conda-forge; None: the system's


COMMON = Packages(build.SOURCE / "test" / "node")
MIKRO_ORM = Packages(COMMON.manifest / "mikro-orm", "22")
PRISMA = Packages(COMMON.manifest / "prisma", "22")
SUPABASE = Packages(COMMON.manifest / "supabase")


def environment(packages=COMMON):
    variables = dict(os.environ)
    if packages.node_version:
        variables["PATH"] = f"{virtualenvs.conda_programs('nodejs', packages.node_version)}:{variables['PATH']}"

    def install(directory):
        shutil.copytree(packages.manifest, directory, dirs_exist_ok=True)
        subprocess.run(["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"], cwd=directory, env=variables, check=True)

    key = hashlib.sha256((packages.manifest / "package-lock.json").read_bytes()).hexdigest()[:12]
    directory = build.installed_once(f"node-{key}", install)
    return {**variables, "NODE_PATH": str(directory / "node_modules")}


def call(function, argument, packages=COMMON):
    """Calls a JavaScript function, which may be async, with JSON in and out."""
    script = f"Promise.resolve(JSON.parse(fs.readFileSync(0))).then({function}).then(r => console.log(JSON.stringify(r)))"
    output = subprocess.check_output(["node", "-e", script], input=json.dumps(argument).encode(), env=environment(packages))
    return json.loads(output)

"""Runs JavaScript with the packages of test/node, which are installed once into the build directory."""

import hashlib
import json
import os
import shutil
import subprocess

from harness import build

MANIFEST = build.SOURCE / "test" / "node"


def environment():
    def install(directory):
        shutil.copytree(MANIFEST, directory, dirs_exist_ok=True)
        subprocess.run(["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"], cwd=directory, check=True)

    key = hashlib.sha256((MANIFEST / "package-lock.json").read_bytes()).hexdigest()[:12]
    directory = build.installed_once(f"node-{key}", install)
    return {**os.environ, "NODE_PATH": str(directory / "node_modules")}


def call(function, argument):
    """Calls a JavaScript function, which may be async, with JSON in and out."""
    script = f"Promise.resolve(JSON.parse(fs.readFileSync(0))).then({function}).then(r => console.log(JSON.stringify(r)))"
    return json.loads(subprocess.check_output(["node", "-e", script], input=json.dumps(argument).encode(), env=environment()))

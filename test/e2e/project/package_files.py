"""What PGXN and Debian are told agrees with the extension."""

import json
import re
import shutil
from pathlib import Path

import pytest

pytestmark = pytest.mark.core

TOP = Path(__file__).resolve().parents[3]


def text(name):
    return (TOP / name).read_text(encoding="utf-8")


VERSION = re.search(r"^default_version = '(.+)'$", text("outbox_relay.control"), re.MULTILINE).group(1)


def test_the_pgxn_metadata_has_what_its_specification_demands_and_names_this_version():
    meta = json.loads(text("META.json"))
    assert {"abstract", "license", "maintainer", "meta-spec", "name", "provides", "version"} <= meta.keys()
    assert meta["meta-spec"]["version"] == "1.0.0" and meta["license"] == "postgresql"
    extension = meta["provides"]["outbox_relay"]
    assert meta["version"] == extension["version"] == f"{VERSION}.0"     # they must be semantic versions
    assert extension["file"] == "sql/extension/tables/00_schema.sql"      # the installation script starts with it
    assert f"\nCURRENT = {VERSION}\n" in text("Makefile")
    assert (TOP / extension["file"]).is_file() and (TOP / extension["docfile"]).is_file()


def test_the_debian_package_has_this_version_and_its_control_file_is_made_from_the_template():
    assert re.match(rf"outbox-relay \({re.escape(VERSION)}-\d+\) ", text("debian/changelog"))
    for name in ("control", "tests/control"):
        assert text(f"debian/{name}") == text(f"debian/{name}.in").replace("PGVERSION", "15")


def test_the_image_is_built_from_sources_whose_links_all_resolve(tmp_path):
    stage = text("container/Dockerfile").partition("AS source\n")[2].partition("\nFROM")[0]
    for *names, target in (line.split()[1:] for line in stage.splitlines() if line.startswith("COPY")):
        folder = tmp_path / target.strip("/")
        folder.mkdir(parents=True, exist_ok=True)
        for path in map(TOP.joinpath, names):
            shutil.copytree(path, folder, symlinks=True, dirs_exist_ok=True) if path.is_dir() else shutil.copy(path, folder)
    links = [path for path in tmp_path.rglob("*") if path.is_symlink()]
    assert links and [path.name for path in links if not path.exists()] == []

"""The scripts of the release workflow, in a checkout that is ready for its tag. gh is a stub that records its calls."""

import json
import os
import shutil
import ssl
import subprocess
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from harness import build, processes
from harness.certificates import Authority
from harness.releases import CURRENT
from harness.waiting import wait_until

SOURCES = ("outbox_relay.control", "META.json", "CHANGELOG.md", "python/pyproject.toml", "debian/changelog", "debian/control.in")
TAG = f"v{CURRENT}"
ARCHITECTURES = ["amd64", "arm64"]
IMAGES = [f"{major}-{system}" for major in range(15, 20) for system in ("trixie", "alpine")]
IMAGES += ["18-trixie-volume", "19-trixie-volume"]
PACKAGES = [f"{major}-{release}" for major in range(15, 20) for release in ("bookworm", "trixie")]
# It fails if its arguments match $FAILING. The list of releases is $IS_DRAFT.
STUB = """#!/bin/bash
echo "${0##*/} $*" >> "$CALLS"
[[ $1 != api ]] || echo "$IS_DRAFT"
[[ $* != $FAILING ]]
"""


class Checkout:
    def __init__(self, top: Path) -> None:
        self.top = top
        shutil.copytree(build.SOURCE / ".ci/release", top / ".ci/release")
        for name in SOURCES:
            text = (build.SOURCE / name).read_text(encoding="utf-8")
            self.write(name, text.replace(" (unreleased)", "").replace(".example>", ".test>"))
        self.write("test/install-packages", "#!/bin/sh\n")
        self.write("bin/gh", STUB)
        self.write("bin/buildah", STUB)
        self.environment = {"PATH": f"{top}/bin:{os.environ['PATH']}", "CALLS": str(top / "calls"),
                            "GITHUB_SERVER_URL": "https://github.com", "GITHUB_REPOSITORY": "Owner/Name"}

    def write(self, name: str, text: str) -> None:
        (self.top / name).parent.mkdir(parents=True, exist_ok=True)
        (self.top / name).write_text(text, encoding="utf-8")
        (self.top / name).chmod(0o755)

    def fill_dist(self) -> None:
        names = [f"outbox_relay-{CURRENT}.0-py3-none-any.whl"]
        revision = (self.top / "debian/changelog").read_text(encoding="utf-8").split()[1].strip("()")
        for architecture in ARCHITECTURES:
            names += [f"image_{image}_{architecture}.tar" for image in IMAGES]
            names += [f"postgresql-{package[:2]}-outbox-relay{suffix}_{revision}_{package[3:]}_{architecture}.deb"
                      for package in PACKAGES for suffix in ("", "-dbgsym")]
        for name in names:
            self.write(f"dist/{name}", name)

    def run(self, script: str, argument: str, **variables: str) -> subprocess.CompletedProcess[str]:
        self.write("calls", "")
        return subprocess.run([self.top / ".ci/release" / script, argument], env=self.environment | variables,
                              capture_output=True, text=True, timeout=300)

    def publications(self) -> list[str]:
        """The last run's calls that change the release page or the registry."""
        calls = [line.split()[1:3] for line in (self.top / "calls").read_text(encoding="utf-8").splitlines()]
        return [verb for subject, verb in calls if subject == "release" or verb == "push"]


@pytest.fixture
def checkout(tmp_path: Path) -> Checkout:
    return Checkout(tmp_path)


def test_the_plan_names_the_hosting_repository_and_everything_to_build(checkout: Checkout) -> None:
    outputs = dict(line.split("=") for line in checkout.run("plan", TAG).stdout.splitlines())
    assert outputs["repository"] == "ghcr.io/owner/name"
    assert (json.loads(outputs["images"]), json.loads(outputs["packages"])) == (IMAGES, PACKAGES)
    elsewhere = checkout.run("plan", TAG, GITHUB_SERVER_URL="https://git.example")
    assert (elsewhere.returncode, elsewhere.stdout) == (1, "")


@pytest.mark.parametrize("name, old, new, cause", [
    *((name, CURRENT, "0.9", name) for name in SOURCES[:-1]),
    ("CHANGELOG.md", f"## {CURRENT}", f"## {CURRENT} (unreleased)", "as released"),
    ("debian/control.in", ".test>", ".example>", "placeholder")])
def test_a_tag_is_refused_unless_the_sources_are_ready(checkout: Checkout, name: str, old: str, new: str, cause: str) -> None:
    checkout.write(name, (checkout.top / name).read_text(encoding="utf-8").replace(old, new))
    done = checkout.run("plan", TAG)
    assert (done.returncode, done.stdout) == (1, "") and cause in done.stderr


@pytest.mark.parametrize("pattern", ["*.whl", "image_16-alpine_arm64.tar", "*17*dbgsym*trixie_amd64.deb"])
def test_nothing_is_published_if_a_file_is_missing(checkout: Checkout, pattern: str) -> None:
    checkout.fill_dist()
    (file,) = (checkout.top / "dist").glob(pattern)
    file.unlink()
    done = checkout.run("publish", "registry.example/name")
    assert done.returncode == 1 and done.stderr.endswith(f"lacks {file.name}\n")
    assert checkout.publications() == []


@pytest.mark.parametrize("variables, status, publications", [
    ({}, 0, ["create", *["push"] * 12, "edit"]),
    ({"IS_DRAFT": "true"}, 0, ["delete", "create", *["push"] * 12, "edit"]),
    ({"IS_DRAFT": "false"}, 1, []),
    ({"FAILING": "api *"}, 1, []),
    ({"FAILING": "manifest add *volume_arm64*"}, 1, []),
    ({"FAILING": "manifest push *15-alpine"}, 1, ["create", "push", "push"])])
def test_the_release_page_becomes_public_last_and_only_once(
        checkout: Checkout, variables: dict[str, str], status: int, publications: list[str]) -> None:
    checkout.fill_dist()
    assert checkout.run("publish", "registry.example/name", **variables).returncode == status
    assert checkout.publications() == publications


def test_only_the_job_that_waits_for_all_others_may_write() -> None:
    workflow = yaml.safe_load((build.SOURCE / ".github/workflows/release.yml").read_text(encoding="utf-8"))
    publish = workflow["jobs"].pop("publish")
    assert set(publish["needs"]) == set(workflow["jobs"]) and "if" not in publish
    assert workflow["permissions"] == {"contents": "read"}
    assert [name for name, job in workflow["jobs"].items() if "permissions" in job] == []


@pytest.fixture
def authority(workdir: Path) -> Authority:
    return Authority(workdir / "registry-authority")


@pytest.fixture
def registry(tmp_path: Path, authority: Authority) -> Iterator[str]:
    port, issued = processes.free_port(), authority.issue("registry", "IP:127.0.0.1")
    tls = {"certificate": str(issued.cert_file), "key": str(issued.key_file)}
    configuration = tmp_path / "registry.yml"
    configuration.write_text(yaml.safe_dump({"version": 0.1, "http": {"addr": f"127.0.0.1:{port}", "tls": tls},
                                             "storage": {"filesystem": {"rootdirectory": str(tmp_path / "registry")}}}))
    command, log = ["docker-registry", "serve", configuration], tmp_path / "registry.log"
    with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output) as server:
        try:
            wait_until(lambda: "listening on" in log.read_text(), 30, "the registry listens")
            yield f"127.0.0.1:{port}"
        finally:
            server.terminate()


@pytest.mark.long
def test_a_real_registry_gets_each_image_for_both_architectures(checkout: Checkout, registry: str, authority: Authority) -> None:
    def buildah(*arguments: str) -> str:
        return subprocess.check_output(["buildah", *arguments], env=checkout.environment, text=True, timeout=60).strip()

    def fetch(path: str) -> dict:
        accepted = "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json"
        request = urllib.request.Request(f"https://{registry}/v2/name/{path}", headers={"Accept": accepted})
        with urllib.request.urlopen(request, context=ssl.create_default_context(cafile=authority.ca_file)) as response:
            return json.load(response)

    (checkout.top / "bin/buildah").unlink()
    checkout.write("storage.conf", f'[storage]\ndriver="vfs"\ngraphroot="{checkout.top}/root"\nrunroot="{checkout.top}/run"\n')
    checkout.environment |= {"CONTAINERS_STORAGE_CONF": f"{checkout.top}/storage.conf", "SSL_CERT_FILE": str(authority.ca_file)}
    checkout.fill_dist()
    container = buildah("from", "scratch")
    buildah("add", container, str(build.SOURCE / "LICENSE"), "/")
    for image in IMAGES:
        for architecture in ARCHITECTURES:
            archive = checkout.top / f"dist/image_{image}_{architecture}.tar"
            archive.unlink()
            buildah("config", f"--arch={architecture}", f"--label=image={image}", container)
            buildah("commit", "--quiet", container, f"oci-archive:{archive}")

    done = checkout.run("publish", f"{registry}/name")
    assert done.returncode == 0, done.stderr
    assert sorted(fetch("tags/list")["tags"]) == sorted(f"{CURRENT}-pg{image}" for image in IMAGES)
    for image in IMAGES:
        entries = fetch(f"manifests/{CURRENT}-pg{image}")["manifests"]
        assert [entry["platform"]["architecture"] for entry in entries] == ARCHITECTURES
        for entry in entries:
            configuration = fetch("blobs/" + fetch(f"manifests/{entry['digest']}")["config"]["digest"])
            assert configuration["architecture"] == entry["platform"]["architecture"]
            assert configuration["config"]["Labels"]["image"] == image

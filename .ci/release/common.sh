#!/bin/bash
# What a release consists of. The scripts in this folder source this file, and .github/workflows/release.yml calls them.
# shellcheck disable=SC2034
set -euo pipefail
top=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
dist=$(realpath -m "${DIST:-$top/dist}")
version=$(sed -n "s/^default_version = '\(.*\)'$/\1/p" "$top/outbox_relay.control")
debian_version=$(sed -n '1s/.*(\(.*\)).*/\1/p' "$top/debian/changelog")

# Each name starts with the tag of the official postgres image that it is built in. Debian's release is always named,
# because another one may sort text differently.
images=({15..19}-{trixie,alpine} {18,19}-trixie-volume)
packages=({15..19}-{bookworm,trixie})
architectures=(amd64 arm64)

fail() {
    echo "${0##*/}: $*" >&2
    exit 1
}

image_tag() { echo "$version-pg$1"; }   # image
image_file() { echo "$dist/image_$1_$2.tar"; }  # image, architecture
wheel_file() { echo "$dist/outbox_relay-$version.0-py3-none-any.whl"; }
# Debian's own name lacks the release. A version with "~" is no way out, because GitHub renames such files.
package_file() { # package, architecture, optional suffix of the package's name
    echo "$dist/postgresql-${1%-*}-outbox-relay${3:-}_${debian_version}_${1#*-}_$2.deb"
}

# Sets $work to a directory that is removed at the exit.
make_work_directory() {
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
}

# The Debian tools write into the source folder and its parent, so they get a copy.
enter_copy_of_source() {
    mkdir "$work/source"
    tar -C "$top" --exclude=./.git --exclude=./dist -c . | tar -C "$work/source" -x
    cd "$work/source"
}

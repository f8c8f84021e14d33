#!/bin/bash
# What test/platforms and test/new-user share: Debian systems in root directories below $work. They source it after setting $top.
# shellcheck disable=SC2016,SC2034,SC2154
(( EUID == 0 )) || { echo "$0 makes root directories: run it as root" >&2; exit 1; }

"$top/test/install-packages" platforms || exit 1
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | head -n 1)
[[ -n $mirror ]] || { echo "apt knows no Debian mirror: run apt-get update" >&2; exit 1; }
work=${ROOTS:-$(mktemp -d "${TMPDIR:-/tmp}/outbox_platforms.XXXXXX")}
mkdir -p "$work" && chmod 755 "$work"
job=
end() {
    [[ -z $job ]] || { kill -KILL -- "-$job" 2>/dev/null && wait "$job" 2>/dev/null; }
    [[ -n ${ROOTS:-} ]] || rm -rf --one-file-system "$work"
}
trap end EXIT
trap 'exit 130' INT TERM

inside() { # root directory, command
    timeout -k 10 2h unshare --mount --pid --fork --kill-child bash -c '
        mount -t proc proc "$1/proc" && mount -t tmpfs tmpfs "$1/dev/shm" && exec chroot "$@"' inside "$@" < /dev/null &
    job=$!
    wait "$job"
    local result=$?
    job=
    return $result
}

# The tests also install from npm and PyPI, which this machine may reach through a mirror with a private certificate.
trust_local_authorities() {
    cp /etc/ssl/certs/ca-certificates.crt "$1/etc/ssl/certs/"
}

# Debian's minimal system, which stays unchanged. Other root directories are copies of it.
make_bare_root() { # release
    [[ -d $work/$1.bare ]] || { rm -rf "$work/new" && "$top/test/make-root" "$1" "$work/new" && mv "$work/new" "$work/$1.bare"; }
}

make_clean_root() { # release
    make_bare_root "$1" && rm -rf "$work/clean" && cp -a "$work/$1.bare" "$work/clean"
}

# With the extension that is installed in the clean root directory.
main_job() {
    cp "$top/test/main-job" "$top"/examples/consumers/{with_pika,webhook_receiver}.py "$work/clean/usr/local/bin/" &&
        inside "$work/clean" env DEBIAN_FRONTEND=noninteractive \
            apt-get install -y --no-install-recommends iproute2 netbase python3-pika rabbitmq-server &&
        inside "$work/clean" unshare --net main-job
}

failed=0
step() { # name, command
    local began=$SECONDS result=passed
    printf '\n== %s ==\n' "$1"
    "${@:2}" || { result=FAILED; failed=1; }
    printf '== %s: %s in %d s ==\n' "$1" "$result" $(( SECONDS - began ))
    [[ $result == passed ]]
}

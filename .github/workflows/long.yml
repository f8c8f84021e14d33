# The exhaustive forms of what test/release only samples. Each job must end within the six hours that a runner allows.
name: long
on:
  schedule:
    - cron: "0 2 * * 6"
  workflow_dispatch:
permissions:
  contents: read
env:
  WERROR: -Werror
jobs:
  long:
    runs-on: ubuntu-24.04
    container:
      image: debian:12
      options: --init --shm-size=1g     # the tests wait for killed processes to be reaped, and run several servers
    strategy:
      fail-fast: false
      matrix:
        command:
          - test/faults/all
          - test/fuzz/run
          - test/run valgrind rabbitmq4
          - test/run lint --depth=long
          - test/run e2e docs log python kafka --depth=long
          - test/run soak --depth=long
          - test/run integration --server=assertions
          - test/run discard --depth=long
          - test/run upstream
          - test/run upstream assertions18 --server=assertions18
          - test/run pg16 oldest musl
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends bzip2 ca-certificates curl git
      - uses: actions/checkout@v4
        with: {fetch-depth: 0}      # the tests build the earlier releases
      - uses: mamba-org/setup-micromamba@v2
        with: {init-shell: none}
      - run: git config --global --add safe.directory "$PWD" && bash ${{ matrix.command }}

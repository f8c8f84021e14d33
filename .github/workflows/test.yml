name: test
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
env:
  WERROR: -Werror
jobs:
  # The versions of the formatter and the linters are those of Debian 12.
  lint:
    runs-on: ubuntu-24.04
    container: debian:12
    steps:
      - run: apt-get update && apt-get install -y git ca-certificates
      - uses: actions/checkout@v4
        with: {fetch-depth: 0}      # the tests take the earlier releases from the history
      - run: git config --global --add safe.directory "$PWD"
      - run: bash test/run format lint sanitize python console kafka
  # The server with assertions is built from Debian's source package.
  server-checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: debian:12
      options: --init --shm-size=1g     # the tests wait for killed processes to be reaped, and run several servers
    steps:
      - uses: actions/checkout@v4
      - run: bash test/run sql discard --server=assertions && bash test/run soak
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        postgresql: [15, 16, 17, 18, 19]
    env:
      PG_CONFIG: /usr/lib/postgresql/${{ matrix.postgresql }}/bin/pg_config
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0}
      # A prerelease has a component of its own.
      - name: Add the PostgreSQL package repository
        run: |
          sudo apt-get update
          sudo apt-get install -y postgresql-common
          sudo /usr/share/postgresql-common/pgdg/apt.postgresql.org.sh -y -c ${{ matrix.postgresql }}
      - run: bash test/run unit sql integration

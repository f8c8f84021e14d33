# A tag such as v1.4 builds everything on machines of both architectures, and then publishes it.
# The scripts in .ci/release do the work. Only the last job may write to the repository and its registry.
name: release
on:
  push:
    tags: ["v[0-9]*"]
permissions:
  contents: read
concurrency: release-${{ github.ref }}
jobs:
  plan:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      repository: ${{ steps.plan.outputs.repository }}
      images: ${{ steps.plan.outputs.images }}
      packages: ${{ steps.plan.outputs.packages }}
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - id: plan
        run: .ci/release/plan "$GITHUB_REF_NAME" >> "$GITHUB_OUTPUT"

  wheel:
    needs: plan
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - run: .ci/release/build-wheel
      - uses: actions/upload-artifact@v4
        with: {name: wheel, path: dist, retention-days: 7}

  package:
    needs: plan
    strategy:
      matrix:
        package: ${{ fromJSON(needs.plan.outputs.packages) }}
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    # The official image is a Debian with the PostgreSQL package repository, and sets PG_MAJOR.
    container: postgres:${{ matrix.package }}
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - run: .ci/release/build-package "$PG_MAJOR"
      - run: .ci/release/test-package
      - uses: actions/upload-artifact@v4
        with:
          name: package-${{ matrix.package }}-${{ runner.arch }}
          path: dist
          retention-days: 7

  image:
    needs: plan
    strategy:
      matrix:
        image: ${{ fromJSON(needs.plan.outputs.images) }}
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - run: .ci/release/build-image "$IMAGE"
        env:
          IMAGE: ${{ matrix.image }}
      - uses: actions/upload-artifact@v4
        with:
          name: image-${{ matrix.image }}-${{ runner.arch }}
          path: dist
          compression-level: 0    # the layers are already compressed
          retention-days: 7

  publish:
    needs: [plan, wheel, package, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - uses: actions/download-artifact@v4
        with: {path: dist, merge-multiple: true}
      - run: |
          buildah login --username "$GITHUB_ACTOR" --password-stdin "${REPOSITORY%%/*}" <<< "$GH_TOKEN"
          .ci/release/publish "$REPOSITORY"
        env:
          GH_TOKEN: ${{ github.token }}
          REPOSITORY: ${{ needs.plan.outputs.repository }}

name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  ci:
    uses: ./.github/workflows/ci.yml
    with:
      complete: true

  dependencies:
    uses: ./.github/workflows/dependencies.yml

  package:
    runs-on: ubuntu-24.04
    # The tests install Debian packages and create namespaces.
    container:
      image: rust:bookworm
      options: --privileged --init
      # The container's own file system cannot hold the layers of an overlay.
      volumes: [/tmp]
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
        with:
          # Earlier releases are read from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: deploy/package --tag "$GITHUB_REF_NAME"
      # Before the tests, which run programs that are not in Cargo.lock.
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist
          if-no-files-found: error
      - run: tests/run --full --only e2e-installed
        env:
          MERIDIAN_PACKAGES: dist

  draft:
    needs: [ci, dependencies, package]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: dist
          path: dist
      - run: deploy/draft-release "$GITHUB_REF_NAME" dist
        env:
          GH_TOKEN: ${{ github.token }}

name: Full
on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - id: list
        run: tests/ci/full-parts >> "$GITHUB_OUTPUT"

  test:
    needs: list
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    runs-on: ubuntu-24.04
    # The tests install Debian packages and create namespaces.
    container:
      image: rust:bookworm
      options: --privileged --init
      # The container's own file system cannot hold the layers of an overlay.
      volumes: [/tmp]
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v4
        with:
          # Earlier releases are read from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: tests/run --full --only "$PART"
        env:
          PART: ${{ matrix.part }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ matrix.part }}
          path: target/test-logs

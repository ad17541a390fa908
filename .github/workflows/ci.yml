name: CI
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      complete:
        description: Run all four parts, instead of the one that the commit chooses.
        type: boolean
        default: false
permissions:
  contents: read
concurrency:
  group: ci-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  test:
    runs-on: ubuntu-24.04
    # The tests install Debian packages and create namespaces.
    container:
      image: rust:bookworm
      options: --privileged --init
      # The container's own file system cannot hold the layers of an overlay.
      volumes: [/tmp]
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v4
        with:
          # Earlier releases are read from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/setup
      - if: ${{ !inputs.complete }}
        run: .ci/run
      - if: ${{ inputs.complete }}
        run: tests/run --ci --seed "$GITHUB_RUN_NUMBER"
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs
          path: target/test-logs

# Apart from CI, so that a new advisory or an unreachable database fails no unrelated change.
name: Dependencies
on:
  schedule:
    - cron: "43 4 * * *"
  pull_request:
    paths: [Cargo.lock, "**/Cargo.toml", deny.toml]
  workflow_call:
  workflow_dispatch:
permissions:
  contents: read
jobs:
  deny:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          environment-name: deny
          create-args: cargo-deny=0.19
      - run: tests/ci/deny.py
        # A login shell activates the environment.
        shell: bash -el {0}

name: Set up
description: Adds what the scripts need to a Debian container with rustup. The tests install the rest.
runs:
  using: composite
  steps:
    - run: tests/ci/prepare-container
      shell: bash
    - uses: actions/setup-node@v4
      with:
        node-version: 26
    - uses: mamba-org/setup-micromamba@v2
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none

# Runs every check and all suites. The release workflow calls it too.
name: ci

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    # The suites need root, and Debian 12's packages. Their overlay mounts need a /tmp that is not an overlay itself.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --cgroupns=host --volume /tmp
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
      - name: Install the tools
        run: |
          apt-get update
          apt-get install -y python3-venv
          rustup component add clippy rustfmt
          chown -R root: .
      - run: .ci/run --all

name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests are known to pass on Debian 12 as root, with its compilers. The sandbox needs namespaces and mounts.
    container:
      image: python:3.14-slim-bookworm
      options: --privileged --init --shm-size 4g
    steps:
      - name: Install what the README asks for
        run: |
          apt-get update -q
          apt-get install -y -q --no-install-recommends ca-certificates curl git make libatomic1
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Build the test data
        run: |
          make test-data
          echo "HALOFORGE_TEST_DATA=$PWD/build/test-data" >> "$GITHUB_ENV"
      - name: Lint, a Ray job and make test
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          .ci/run

  demo:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    container:
      image: python:3.14-slim-bookworm
      options: --privileged --init --shm-size 4g
    steps:
      - name: Install what the README asks for
        run: |
          apt-get update -q
          apt-get install -y -q --no-install-recommends ca-certificates git make libatomic1
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Run the demo, and assert its gain
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          make demo
          .venv/bin/python -m tests.assert_gain runs/demo

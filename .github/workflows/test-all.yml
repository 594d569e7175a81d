name: Long tests

on:
  schedule:
    - cron: "17 2 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  part:
    strategy:
      fail-fast: false
      matrix:
        part: [commands, verifiers, sandbox, conformance, models, families, runs, benchmark, chaos, chaos-driver, hosts,
               docs, vision, public-models, mining, projects, rehearsals, card, card-report, card-bench, card-memory, card-faults]
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      image: python:3.14-slim-bookworm
      options: --privileged --init --shm-size 4g
    steps:
      - name: Install system packages
        run: |
          apt-get update -q
          apt-get install -y -q --no-install-recommends bzip2 ca-certificates curl git make libatomic1 \
            chromium iproute2 munge openssh-server procps slurm-wlm
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - name: Install the Python packages and every language
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          make setup
          toolbox/install-tools.sh --languages
      - uses: mamba-org/setup-micromamba@v2
        if: matrix.part == 'public-models' || matrix.part == 'families' || matrix.part == 'docs'
        with:
          init-shell: none
      # In one environment, Ollama would load llama.cpp's libraries and crash.
      - name: Install Ollama and llama.cpp
        if: matrix.part == 'public-models' || matrix.part == 'families' || matrix.part == 'docs'
        run: |
          micromamba create -y -p /opt/ollama -c conda-forge 'ollama=0.24.0=cpu*'
          micromamba create -y -p /opt/llama.cpp -c conda-forge 'llama.cpp=9222=cpu*'
          ln -s /opt/ollama/bin/ollama /opt/llama.cpp/bin/llama-server /usr/local/bin/
      - name: Build the test data
        run: |
          make test-data
          echo "HALOFORGE_TEST_DATA=$PWD/build/test-data" >> "$GITHUB_ENV"
      # A skip fails the part, unless its reason is named here or in tests/conftest.py. The last lines list each one.
      - name: Run the part
        env:
          PYTEST_ARGS: --require --may-skip=Ollama --may-skip=llama-server --may-skip=pwsh --may-skip=rapidocr --may-skip=torchvision
        run: make test-all PART=${{ matrix.part }}

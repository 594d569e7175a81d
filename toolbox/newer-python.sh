#!/usr/bin/env bash
# Run the tests of sandbox and judge under a newer Python than the project's own: conda-forge's, kept in your cache.
# It needs micromamba. VERSION names another Python; arguments go to pytest.
set -euo pipefail
cd "$(dirname "$0")/.."

version=${VERSION:-3.15.1}
# Not in the checkout: a Python below /work or /tmp is seen in a box's own folders, which tests expect to be empty.
folder=${XDG_CACHE_HOME:-$HOME/.cache}/haloforge/python-$version
tests=(
  tests/judge/sandbox/test_sandboxes.py tests/judge/sandbox/test_calls.py tests/judge/sandbox/test_zygotes.py tests/judge/kinds/python/test_whole_programs.py
  tests/judge/kinds/python/test_verifier.py tests/judge/kinds/python/test_wire.py tests/judge/kinds/program/test_checkers.py tests/judge/verifiers/test_verifiers.py
)

if ! command -v micromamba >/dev/null; then
  echo "newer-python: needs micromamba on PATH, to install Python $version" >&2
  exit 2
fi
if [ "$("$folder/bin/python" -c 'import platform; print(platform.python_version())' 2>/dev/null)" != "$version" ]; then
  rm -rf "$folder"
  micromamba create -y -q -p "$folder" -c conda-forge --override-channels "python=$version" pip
fi
venv=$folder-venv
"$folder/bin/python" -m venv "$venv"
"$venv/bin/python" -m pip install --quiet --disable-pip-version-check --no-compile -e . \
  hypothesis==6.179.0 numpy==2.6.0 pytest==9.2.0 pytest-timeout==2.4.0 pytest-xdist==3.9.0
"$venv/bin/python" -m pytest -n 2 --dist loadgroup -m "not long" "$@" "${tests[@]}"

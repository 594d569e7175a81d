#!/usr/bin/env bash
# Make .venv with a profile's pinned packages, what tests and linters need, and this checkout (editable).
# Idempotent: does nothing where it is up to date.
# PROFILE is cpu, cuda or rocm; by default what .venv has already, else cpu.
# PYTHON names the interpreter (3.12 to 3.14); by default an active conda environment's, else the newest that fits.
set -euo pipefail
cd "$(dirname "$0")/.."

venv=.venv
stamp=$venv/.haloforge-profile # "profile digest"
has=
[ ! -f "$stamp" ] || read -r has _ <"$stamp"
case $has in cuda | rocm) ;; *) has=cpu ;; esac
profile=${PROFILE:-$has}
files=(requirements/*.txt pyproject.toml toolbox/setup-venv.sh haloforge/readiness/installing.py haloforge/readiness/uv.py
  haloforge/export/llama_cpp.py haloforge/__init__.py)
wanted="$profile $(cat "${files[@]}" | sha256sum | cut -c1-16)"
if [ -f "$stamp" ] && [ "$(cat "$stamp")" = "$wanted" ]; then
  echo "setup: $venv is up to date"
  exit 0
fi

fits() { "$1" -c 'import sys; sys.exit(not (3, 12) <= sys.version_info < (3, 15))' 2>/dev/null; }

python=${PYTHON:-}
if [ -z "$python" ]; then
  for candidate in ${CONDA_PREFIX:+"$CONDA_PREFIX/bin/python"} python3.14 python3.13 python3.12 python3; do
    if fits "$candidate"; then
      python=$candidate
      break
    fi
  done
fi
[ -n "$python" ] || {
  echo "setup: needs Python 3.12 to 3.14; install 3.14, or name it: make setup PYTHON=/path/to/python3.14" >&2
  exit 2
}
if ! fits "$venv/bin/python"; then
  echo "setup: making $venv with $("$python" --version)"
  "$python" -m venv --clear "$venv" || {
    echo "setup: '$python -m venv' failed; on Debian or Ubuntu install python3-venv" >&2
    exit 2
  }
fi

PYTHONPATH=$PWD "$venv/bin/python" -m haloforge.readiness.installing "$profile" --dev
echo "setup: installing haloforge from this checkout"
"$venv/bin/python" -m pip install --disable-pip-version-check --quiet --no-deps --no-compile --no-build-isolation -e .
echo "$wanted" >"$stamp"
if [ "$profile" = cpu ] && { [ -e /dev/nvidiactl ] || [ -e /dev/kfd ]; }; then
  echo "setup: this machine has a GPU, which these packages do not use: docs/getting-started/install.md says how to install for it"
fi

#!/usr/bin/env bash
# Run the judge's tests in a small environment of their own, without torch, vLLM and Ray. It is kept in your cache.
# PYTHON names the interpreter (3.12 or newer); arguments go to pytest.
set -euo pipefail
cd "$(dirname "$0")/.."

venv=${XDG_CACHE_HOME:-$HOME/.cache}/haloforge/judge-venv
[ -x "$venv/bin/python" ] || "${PYTHON:-python3}" -m venv "$venv"
"$venv/bin/python" -m pip install --quiet --disable-pip-version-check --root-user-action ignore --no-compile \
  -c requirements/cpu.txt -c requirements/dev.txt -e '.[datasets,math,powershell]' \
  django freezegun hypothesis jinja2 pillow pytest-timeout pytest-xdist
"$venv/bin/python" -m pytest -m "not long" tests/judge "$@"

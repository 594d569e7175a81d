from __future__ import annotations

import shutil
import tempfile
from pathlib import Path

import pytest

from haloforge.judge.verifiers import get_verifier


@pytest.fixture(scope="module")
def auto():
    verifier = get_verifier("auto", max_workers=1)
    yield verifier
    verifier.cleanup()


@pytest.fixture(scope="module")
def folder():
    """A folder for `mounts`. Sandboxes may not enter pytest's own."""
    path = Path(tempfile.mkdtemp())
    path.chmod(0o755)
    yield path
    shutil.rmtree(path)

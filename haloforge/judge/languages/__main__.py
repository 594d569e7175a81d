"""`python -m haloforge.judge.languages debian|fedora`: print the system packages of the tools that are missing."""

from __future__ import annotations

import os
import shutil
import sys

from haloforge.judge.languages import TOOLS

if __name__ == "__main__":
    packages: list[str] = []
    for _, tool in TOOLS.values():
        is_installed = any(map(os.path.exists, tool.files)) or shutil.which(tool.name)
        if not is_installed:
            packages += getattr(tool, sys.argv[1]).split()
    print(*dict.fromkeys(packages))

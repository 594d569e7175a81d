"""`python -m haloforge.judge.languages debian|fedora`: print the system packages of the tools that are missing."""

from __future__ import annotations

import os
import shutil
import sys

from haloforge.judge.languages import TOOLS

if __name__ == "__main__":
    absent = [
        tool for _, tool in TOOLS.values() if not (any(map(os.path.exists, tool.files)) or shutil.which(tool.name))
    ]
    print(*dict.fromkeys(package for tool in absent for package in getattr(tool, sys.argv[1]).split()))

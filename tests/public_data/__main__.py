"""Builds the public datasets in a folder for HALOFORGE_TEST_DATA. It needs only git and Python 3.11 or newer.

To use local copies of the repositories, point git's `url.<copy>.insteadOf` at their addresses on GitHub.
"""

from __future__ import annotations

import argparse
import gzip
import hashlib
import json
import subprocess
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from tests.public_data import NOT_REBUILT
from tests.public_data.converters import CONVERTERS, RECORDED
from tests.public_data.sources import SOURCES, check_out

CHECKSUMS = Path(__file__).with_name("checksums.json")
"""This has the SHA-256 of each built file, before any compression."""
COPIES = {
    "geoquery/geography.json": "jkkummerfeld/text2sql-data/data/geography.json",
    "geoquery/geography.sqlite": "jkkummerfeld/text2sql-data/data/geography-db.added-in-2020.sqlite",
    "tracer/singleL_Test.zip": "umairzahmed/tracer/data/dataset/singleL/singleL_Test.zip",
    "kuberay/ray.io_rayjobs.yaml": "ray-project/kuberay/ray-operator/config/crd/bases/ray.io_rayjobs.yaml",
    **{
        f"mbxp/{name}.jsonl.gz": f"amazon-science/mxeval/data/mbxp/{name}.jsonl"
        for name in ("mbgp_release_v1.1", "mbjp_release_v1.2", "mbjsp_release_v1.2")
    },
}


def make_files(checkouts: Path) -> Iterator[tuple[str, bytes]]:
    for name, convert in CONVERTERS.items():
        rows = (row for row in convert(checkouts) if row["id"] not in RECORDED["left_out"])
        yield f"{name}.jsonl", "".join(json.dumps(row) + "\n" for row in rows).encode()
    for name, path in COPIES.items():
        yield name, (checkouts / path).read_bytes()


def write_checked(files: Iterable[tuple[str, bytes]], checksums: Mapping[str, str], folder: Path) -> None:
    for name, data in files:
        if (found := hashlib.sha256(data).hexdigest()) != checksums.get(name):
            raise SystemExit(f"{name} would have the SHA-256 {found}, but {CHECKSUMS} wants {checksums.get(name)}")
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_bytes(gzip.compress(data, mtime=0) if name.endswith(".gz") else data)


def format_credits() -> str:
    sources = [f"- https://github.com/{name}/tree/{one.commit}: {one.credit}" for name, one in SOURCES.items()]
    absent = [f"- `{name}`: {reason}" for name, reason in NOT_REBUILT.items()]
    note = "The rows were chosen from these sources and reformatted. The originals are in `sources/`."
    return "\n".join(["# Credits", "", note, "", *sources, "", "## Sets that are not rebuilt", "", *absent, ""])


def build(folder: Path) -> None:
    for repository, source in SOURCES.items():
        print(f"{repository}: {source.credit}", flush=True)
        try:
            check_out(repository, source, folder / "sources" / repository)
        except (OSError, subprocess.CalledProcessError) as e:
            reason = e if isinstance(e, OSError) else "git failed"
            raise SystemExit(f"cannot fetch {repository} at {source.commit}: {reason}; run again to go on") from e
    write_checked(make_files(folder / "sources"), json.loads(CHECKSUMS.read_text()), folder)
    if not (folder / "exercism").exists():
        (folder / "exercism").symlink_to("sources/exercism")
    (folder / "CREDITS.md").write_text(format_credits())
    print(f"\nNot rebuilt: {', '.join(NOT_REBUILT)}.\nTo use the others: export HALOFORGE_TEST_DATA={folder}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.public_data", description=__doc__)
    parser.add_argument("folder", type=Path)
    build(parser.parse_args().folder.absolute())

"""Pins and fetches the GitHub repositories that the datasets come from."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import NamedTuple

from tests.public_data.converters import RECORDED


class Source(NamedTuple):
    commit: str
    paths: str
    """The patterns of a sparse checkout, separated by spaces. Nothing else is downloaded, but for the licence."""
    credit: str


_EXERCISES = "/exercises/practice/", "Exercism's contributors; MIT"


def _pin_contest(name: str, commit: str) -> dict[str, Source]:
    """Ask only for the cases that are used, because the others are large."""
    repository = f"Kodsport/{name}"
    cases = [f"/{path}/data/{case}.*" for path, one in RECORDED[repository].items() for case in one["cases"].split()]
    paths = " ".join(["submissions/", "problem.yaml", *cases])
    return {repository: Source(commit, paths, "the authors that each problem.yaml names; CC BY-SA or CC BY")}


SOURCES = {
    "openai/human-eval": Source("6d43fb980f9fee3c892a914eda09951f772ad10d", "/data/", "HumanEval, by Chen et al.; MIT"),
    "google-research/google-research": Source(
        "4700efb9afa54286b0e04473ba80a13e8461e25f", "/mbpp/", "MBPP, by Austin et al.; CC BY 4.0"
    ),
    "THUDM/CodeGeeX": Source(
        "2838420b7b4492cf3d16bce5320e26e65960c9e2", "humaneval_*.jsonl.gz", "HumanEval-X, by Zheng et al.; Apache-2.0"
    ),
    "bigcode-project/octopack": Source(
        "e17a8f6470264286bc6a52eb8263582083bf3bf6", "humanevalpack.jsonl", "HumanEvalPack, by Muennighoff et al.; MIT"
    ),
    "microsoft/CodeT": Source(
        "35f54d60b152cc31d134b788e702878ad613d9f7",
        "HumanEval_codegen16B_*_code_solution.jsonl HumanEval_for_code_generation.jsonl",
        "samples of CodeGen-16B, by Chen et al.; MIT",
    ),
    "amazon-science/mxeval": Source(
        "e09974f990eeaf0c0e8f2b5eaff4be66effb2c86", "/data/mbxp/mb[gj]*", "MBXP, by Athiwaratkun et al.; CC BY 4.0"
    ),
    "jkkummerfeld/text2sql-data": Source(
        "5050bad2309a93636ea4788d3660c9202bf11e0e",
        "/data/geography*",
        "GeoQuery, by Zelle and Mooney, in the edition of Finegan-Dollak et al.; no licence is stated",
    ),
    "umairzahmed/tracer": Source(
        "e41270832927a12f40e8001e79b6b701b7decae9",
        "/data/dataset/singleL/singleL_Test.zip",
        "TRACER, by Ahmed et al., collected with Prutor, by Das et al.; Apache-2.0",
    ),
    "professor-moody/halo-forge": Source(
        "c8f6548a859ef5dbddd7ab5797b6b95f56525d12",
        "codeforces_cpp_500.jsonl windows_systems_full_rlvr.jsonl",
        "Win32 programs; Apache-2.0. Answers from open-r1/codeforces-cots; CC BY 4.0",
    ),
    "agentica-project/rllm": Source(
        "874daa4acb7f451dc2a4b2b6e8ce28f5aa88d1f5",
        "/rllm/data/test/code/codeforces.json",
        "Codeforces problems, by way of open-r1; MIT and CC BY 4.0",
    ),
    "bytedance/SandboxFusion": Source(
        "469de0845cb7d665bc68044d541aa3aa28c5b30a",
        "code_eval_code_contests.jsonl",
        "problems of CodeContests, by Li et al.; Apache-2.0 and CC BY 4.0",
    ),
    "Kattis/problemtools": Source(
        "a185fe9741dd28ba838a7bd21ab98b11211f6521", "default_validator_tests/", "cases of Kattis's validator; MIT"
    ),
    "ray-project/kuberay": Source(
        "59d663aeec13760646da3db9c1cf8cfe883e30b7", "ray.io_rayjobs.yaml", "a schema of KubeRay 1.7.0; Apache-2.0"
    ),
    **_pin_contest("kth-challenge-2013", "fb97a9ffa04216a04a0b27b321a1be056e51895a"),
    **_pin_contest("kth-challenge-2014", "23728bb9a890841ffe7fccfc8e19a2f4904dae56"),
    **_pin_contest("kth-challenge-2015", "d40226e72c62d96154fa72d2b8b30f95d44880e6"),
    **_pin_contest("po-kattis-training", "606ba0462163b3281dd086f048d37bd4e7b97c29"),
    "catchorg/Catch2": Source(
        "a6ee7e20cd4011129816df7992c1a9db2ef4b58f",
        "/extras/catch_amalgamated.*",
        "Catch2 3.7.1, by its authors; BSL-1.0",
    ),
    "exercism/c": Source("219e653795c90431eb02aed73965c8dcb89fe9ed", *_EXERCISES),
    "exercism/cpp": Source("7d2e8e45f0530227ea05ad094dcb076a3edcc11a", *_EXERCISES),
    "exercism/go": Source("ae1477abfeeb9fbeaf971caee220e91f9e4df790", *_EXERCISES),
    "exercism/java": Source("d8e92d5ba47a37afb6f10f1d9e1117b72c1656d5", *_EXERCISES),
    "exercism/javascript": Source("295540983b6323edcfd457b3163ad6c63608f2da", *_EXERCISES),
    "exercism/python": Source("9eb657d4507d91efef99f484e7f2a1f4074911b5", *_EXERCISES),
    "exercism/rust": Source("afe248a156c147bed54f08ed52d88e50d17b0e7b", *_EXERCISES),
}


def check_out(repository: str, source: Source, folder: Path) -> None:
    """Bring `folder` to the pinned commit. That needs no network if it has been there before."""
    git = ["git", "-C", str(folder), "-c", "core.autocrlf=false"]
    folder.mkdir(parents=True, exist_ok=True)
    subprocess.run([*git, "init", "-q"], check=True)
    subprocess.run([*git, "config", "remote.origin.url", f"https://github.com/{repository}"], check=True)
    subprocess.run([*git, "sparse-checkout", "set", "--no-cone", "/LICENSE*", *source.paths.split()], check=True)
    if (folder / ".git/HEAD").read_text().strip() != source.commit:
        subprocess.run([*git, "fetch", "-q", "--depth=1", "--filter=blob:none", "origin", source.commit], check=True)
    subprocess.run([*git, "checkout", "-q", "--force", source.commit], check=True)

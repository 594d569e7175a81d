"""What a config means for its verifiers and its verdict cache."""

from __future__ import annotations

from collections.abc import Callable
from functools import cache, partial
from typing import Any

from haloforge.config import RaftConfig, VerifierBlock
from haloforge.core.errors import BadInput
from haloforge.core.records import Sample, TrlCompletion
from haloforge.judge.api.verdicts import Fingerprints, Judge, VerdictCache, open_verdict_cache
from haloforge.judge.api.verifiers import ProgramVerifier, kind_of, names_users_own
from haloforge.model.rendering import load_tokenizer
from haloforge.model.trl_form import decode_as_trl


def build_verifier_arguments(config: RaftConfig) -> dict[str, Any]:
    """Arguments for the verifier's constructor: the config's limits, overridden by verifier.args."""
    block: VerifierBlock = config.verifier
    arguments: dict[str, Any] = {
        "cpu_s": config.limits.cpu_s,
        "compile_cpu_s": config.limits.compile_cpu_s,
        "memory_mb": config.limits.memory_mb,
        "run_after_compile": block.run_after_compile,
        "warnings": block.warnings,
        "check_only": block.check_only,
        "mounts": block.mounts,
        "trust": block.trust,
        "python_packages": block.python_packages,
        "reference_multiple": config.limits.reference_multiple,
        "reference_floor_s": config.limits.reference_floor_s,
        "allow_weak": config.allow_weak,
    }
    if block.python:
        arguments["python"] = block.python
    if config.languages:
        arguments |= config.model_dump(include={"languages"})
    if block.type != "chain":
        if block.stages or block.weights:
            raise BadInput(f"verifier.stages and verifier.weights need type: chain, but verifier.type is {block.type}")
        return {**arguments, **block.args}
    return {**arguments, "stages": block.stages, "weights": block.weights, **block.args}


def load_trl_decoder(config: RaftConfig, model_dir: str) -> Callable[[Sample], TrlCompletion]:
    """Return what gives a sample TRL's form. Only a reward function needs it, so the tokenizer loads on first use."""
    get_tokenizer = cache(partial(load_tokenizer, model_dir, config.model.trust_remote_code, config.model.template))
    return lambda sample: decode_as_trl(get_tokenizer(), sample.prompt_token_ids, sample.token_ids)


def open_run_cache(config: RaftConfig, machines: Fingerprints) -> VerdictCache:
    kind = config.verifier.type
    arguments = build_verifier_arguments(config)
    return open_verdict_cache(kind, arguments, machines, config.verifiers.cache, names_users_own(kind, arguments))


def make_judge(config: RaftConfig) -> Judge:
    return Judge(config.verifier.type, build_verifier_arguments(config), config.verifiers.cache)


def list_verifier_languages(config: RaftConfig) -> tuple[str, ...]:
    """Return the languages that the verifier accepts. Empty if it declares none."""
    verifier = kind_of(config.verifier.type)
    built_in = tuple(verifier.rows) if issubclass(verifier, ProgramVerifier) else ()
    return (*built_in, *config.languages)

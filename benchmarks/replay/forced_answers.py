"""A vLLM plugin that makes the engine write recorded answers, after it has done all the work of choosing a token.

It also runs with other checkouts of haloforge, so `install` copies it, and it imports nothing from `benchmarks`.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

ANSWERS_FILE = "answers.json"
FORCED_LOGIT = 1e4
"""Beside this, no other token has a chance at any temperature."""


def install(folder: Path, answers: Mapping[str, Sequence[int]]) -> None:
    """Write the plugin into a folder. It acts in each process that has the folder on its PYTHONPATH.

    Args:
        answers: the tokens of each answer, by the id of its request. Other requests are answered as usual.
    """
    metadata = folder / "forced_answers-1.dist-info"
    metadata.mkdir(parents=True, exist_ok=True)
    (metadata / "METADATA").write_text("Metadata-Version: 2.1\nName: forced_answers\nVersion: 1\n")
    (metadata / "entry_points.txt").write_text("[vllm.general_plugins]\nforced_answers = forced_answers:load\n")
    shutil.copy(__file__, folder)
    (folder / ANSWERS_FILE).write_text(json.dumps(answers))


def load() -> None:
    """Attach its remaining tokens to each request, and have the engine's worker choose them."""
    from vllm.v1.worker.gpu_model_runner import GPUModelRunner  # the CPU's runner is a subclass

    from haloforge.engine.requests import RequestCodec

    answers = json.loads(Path(__file__).with_name(ANSWERS_FILE).read_text())
    build_params = RequestCodec.build_params
    sample = GPUModelRunner._sample

    def build_forced_params(codec: RequestCodec, encoded: Any) -> Any:
        params = build_params(codec, encoded)
        request = encoded.request
        if request.id in answers:
            params.extra_args = {"forced": answers[request.id][len(encoded.prefill_ids + encoded.begun_ids) :]}
        return params

    def sample_forced(runner: Any, logits: Any, speculation: Any) -> Any:
        requests = [runner.requests[id_] for id_ in runner.input_batch.req_ids]
        draft_counts = speculation.num_draft_tokens if speculation else [0] * len(requests)
        force_tokens(logits, requests, draft_counts)
        return sample(runner, logits, speculation)

    RequestCodec.build_params = build_forced_params  # type: ignore[method-assign,assignment]
    GPUModelRunner._sample = sample_forced


def force_tokens(logits: Any, requests: Sequence[Any], draft_counts: Sequence[int]) -> None:
    """Raise the recorded token in each row of the logits. A request has one row, and one more for each draft token."""
    first_row = 0
    for request, draft_count in zip(requests, draft_counts, strict=True):
        forced = (request.sampling_params.extra_args or {}).get("forced", [])
        upcoming = forced[len(request.output_token_ids) :][: 1 + draft_count]
        for row, token in enumerate(upcoming, first_row):
            logits[row, token] = FORCED_LOGIT
        first_row += 1 + draft_count

"""Loads what an export has written, once, in the program that will run it.

Each function raises RunStopped with that program's own words. Nothing is deleted: another release may load it.
"""

from __future__ import annotations

import importlib.util
import logging
import sys
from pathlib import Path

from haloforge.core.errors import RunStopped
from haloforge.export import llama_cpp
from haloforge.export.programs import explain_failure, run_program
from haloforge.model.rendering import load_tokenizer

log = logging.getLogger("haloforge")

_LOAD_GGUF = """
import sys, xllamacpp
settings = xllamacpp.CommonParams()
settings.model.path, settings.n_ctx, settings.n_parallel, settings.warmup = sys.argv[1], 256, 1, False
settings.cpuparams.n_threads = 1
reply = xllamacpp.Server(settings).handle_completions({"prompt": [1], "max_tokens": 1, "grammar": 'root ::= "a"'})
sys.exit(0 if "choices" in reply else str(reply))
"""


def load_gguf(file: Path) -> None:
    """Load the file and compute one token, in a process of its own, because llama.cpp may abort."""
    if importlib.util.find_spec("xllamacpp") is None:
        log.warning("%s was not test-loaded, because this Python lacks %s", file.name, llama_cpp.PACKAGE)
        return
    done = run_program(sys.executable, "-c", _LOAD_GGUF, file)
    if done.returncode:
        raise RunStopped(f"llama.cpp cannot load {file.name}: {explain_failure(done)}")


def load_full_model(folder: Path, trust_remote_code: bool) -> None:
    """Load tokenizer and model with transformers, onto the meta device, where the weights take no memory."""
    import transformers

    transformers.logging.disable_progress_bar()
    options = {"trust_remote_code": trust_remote_code}
    try:
        load_tokenizer(folder, trust_remote_code)
        config = transformers.AutoConfig.from_pretrained(folder, **options)
        has_images = type(config) in transformers.MODEL_FOR_IMAGE_TEXT_TO_TEXT_MAPPING
        kind = transformers.AutoModelForImageTextToText if has_images else transformers.AutoModelForCausalLM
        _, found = kind.from_pretrained(
            folder, device_map="meta", output_loading_info=True, ignore_mismatched_sizes=True, **options
        )
    except Exception as e:  # a model's own code may raise anything
        raise RunStopped(f"{folder} is written, but transformers cannot load it: {e}") from e
    if faulty := sorted({*found["missing_keys"], *(name for name, *_ in found["mismatched_keys"])}):
        raise RunStopped(
            f"{folder} is written, but {len(faulty)} of the tensors that its config.json asks for are missing or have "
            f"another shape, such as {faulty[0]}"
        )


def load_onnx(folder: Path) -> None:
    import onnxruntime_genai as genai

    try:
        genai.Tokenizer(genai.Model(str(folder)))
    except RuntimeError as e:
        raise RunStopped(f"{folder} is written, but onnxruntime-genai cannot load it: {e}") from e

"""Exports a model to ONNX with onnxruntime-genai's model builder."""

from __future__ import annotations

import importlib.util
from pathlib import Path
from tempfile import TemporaryDirectory

from haloforge.core.errors import MissingTool, RunStopped
from haloforge.export.programs import PYTHON, explain_failure, run_program

ONNX_PACKAGES = ("onnxruntime_genai", "onnx", "onnx_ir")


def require_tools() -> None:
    absent = [name for name in ONNX_PACKAGES if importlib.util.find_spec(name) is None]
    if absent:
        raise MissingTool(
            f"--format onnx needs {', '.join(absent)}, which this Python lacks: pip install onnxruntime-genai==0.20.0 "
            "onnx==1.24.0 onnx-ir==1.2.0"
        )


def write_onnx(model: Path, out: Path) -> None:
    """Convert a full model. Raises RunStopped where the builder does not know the architecture."""
    with TemporaryDirectory(prefix="haloforge-onnx-") as scratch:
        builder = [*PYTHON, "-m", "onnxruntime_genai.models.builder"]
        process = run_program(*builder, "-i", model, "-o", out, "-p", "fp32", "-e", "cpu", "-c", scratch)
    if process.returncode or not (out / "model.onnx").is_file():
        raise RunStopped(f"onnxruntime-genai's builder cannot convert this model: {explain_failure(process)}")


def load_onnx(folder: Path) -> None:
    import onnxruntime_genai as genai

    try:
        genai.Tokenizer(genai.Model(str(folder)))
    except RuntimeError as e:
        raise RunStopped(f"{folder} is written, but onnxruntime-genai cannot load it: {e}") from e

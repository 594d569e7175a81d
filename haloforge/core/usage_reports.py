"""Keeps the libraries that haloforge loads from reporting their use to their makers.

Importing haloforge changes no environment, so this is called where a process of ours starts, and where a caller's
process is about to use such a library through us. Child processes inherit the variables.
"""

from __future__ import annotations

import os
import sys

OPT_OUTS = {
    "DO_NOT_TRACK": "1",  # a convention that many libraries follow
    "HF_HUB_DISABLE_TELEMETRY": "1",  # huggingface_hub, and through it Xet, transformers and TRL
    "HF_UPDATE_DOWNLOAD_COUNTS": "0",  # `datasets` would send a data set's name to Amazon S3
    "MLFLOW_DISABLE_TELEMETRY": "true",
    "ORT_DISABLE_TELEMETRY": "1",  # ONNX Runtime and onnxruntime-genai
    "RAY_USAGE_STATS_ENABLED": "0",
    "VLLM_NO_USAGE_STATS": "1",
    "WANDB_ERROR_REPORTING": "false",
}
_READ_ON_IMPORT = (
    ("huggingface_hub.constants", "HF_HUB_DISABLE_TELEMETRY", True),
    ("datasets.config", "HF_UPDATE_DOWNLOAD_COUNTS", False),
)
"""The modules that copy one of the variables when they are imported, with the copy's name and its wanted value."""


def turn_off_usage_reports() -> None:
    os.environ.update(OPT_OUTS)
    for module, name, value in _READ_ON_IMPORT:
        if module in sys.modules:
            setattr(sys.modules[module], name, value)

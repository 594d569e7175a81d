"""The objects that an answer names, and those that a detection model finds in an image.

The model is the user's choice: a folder or hub id that transformers loads for object detection.
"""

from __future__ import annotations

import json
import re
from functools import cache, cached_property, lru_cache, partial
from pathlib import Path
from typing import Any

from haloforge.core import paths
from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.fingerprints import fingerprint
from haloforge.core.records import ImageFile
from haloforge.judge.tasks.image_files import open_image
from haloforge.judge.verifiers.vision.remembered import find_with_cache

MIN_DETECTION_SCORE = 0.3
"""The score from which an object counts as found. It is low, since a miss costs a right answer its reward."""
_MOST_PIXELS = 1_000_000
_ALSO_CALLED = {
    "person": "people|(?:wo)?m[ae]n|child(?:ren)?|boys?|girls?",
    "mouse": "mice",
    "knife": "knives",
}


class Detector:
    """Knows the names of a model's objects at once, and loads the model when an image is looked at."""

    def __init__(self, name: str) -> None:
        """Raises BadInput where there is no such model, or it names no objects."""
        self._source, self._revision, file = _find(name)
        try:
            config = json.loads(file.read_text(encoding="utf-8"))
            names = config.get("id2label") if "ForObjectDetection" in str(config.get("architectures")) else None
        except (OSError, ValueError, AttributeError):
            names = None
        if not isinstance(names, dict):
            raise BadInput(f"{name} is no model for object detection that transformers loads, such as a DETR or YOLOS")
        self._names = {label: _pattern(label) for label in map(str, names.values()) if re.search(r"[a-z]{2}", label)}

    @cached_property
    def identity(self) -> str:
        """An identifier that changes with the model."""
        return self._revision or fingerprint(self._source)

    def find_named_objects(self, text: str) -> set[str]:
        """Return the objects that a text names, in singular or plural."""
        return {label for label, pattern in self._names.items() if pattern.search(text)}

    def detect_objects(self, image: ImageFile) -> frozenset[str]:
        """Return the objects in an image. Raises MissingTool where the model does not load."""
        return _find_objects(self._source, self._revision, self.identity, image)


def _find(name: str) -> tuple[str, str | None, Path]:
    """Return the model's folder or hub id, its commit if it comes from the hub, and its config.json."""
    try:
        folder = paths.find_input(name, "detector")
        return str(folder), None, folder / "config.json"
    except BadInput as missing:
        try:
            from huggingface_hub import hf_hub_download

            file = Path(hf_hub_download(name, "config.json"))
        except (ImportError, OSError, ValueError) as e:
            raise BadInput(
                f"{missing}; it cannot be had from the hub either: {str(e).strip().partition(chr(10))[0]}"
            ) from e
    return name, file.parent.name, file


def _pattern(label: str) -> re.Pattern[str]:
    others = f"|{_ALSO_CALLED[label]}" if label in _ALSO_CALLED else ""
    return re.compile(rf"\b(?:{re.escape(label)}(?:e?s)?{others})\b", re.I)


@lru_cache(maxsize=10_000)
def _find_objects(source: str, revision: str | None, identity: str, image: ImageFile) -> frozenset[str]:
    return frozenset(find_with_cache(image, f"picture-objects/{identity}", partial(_detect_objects, source, revision)))


def _detect_objects(source: str, revision: str | None, image_file: ImageFile) -> set[str]:
    import torch

    processor, model = _load_detector(source, revision)
    image = open_image(image_file, _MOST_PIXELS)
    with torch.inference_mode():
        output = model(**processor(images=[image], return_tensors="pt"))
    (boxes,) = processor.post_process_object_detection(
        output, threshold=MIN_DETECTION_SCORE, target_sizes=[(image.height, image.width)]
    )
    return {str(model.config.id2label[int(label)]) for label in boxes["labels"]}


@cache
def _load_detector(source: str, revision: str | None) -> tuple[Any, Any]:
    import torch
    from transformers import AutoImageProcessor, AutoModelForObjectDetection

    torch.set_num_threads(1)  # other verifiers have the other cores
    try:
        model = AutoModelForObjectDetection.from_pretrained(source, revision=revision)
        return AutoImageProcessor.from_pretrained(source, revision=revision), model.eval()
    except (ImportError, OSError, ValueError) as e:
        raise MissingTool(f"the detector {source} does not load: {' '.join(str(e).split())}") from e

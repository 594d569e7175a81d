"""Reads an image: its text with rapidocr, if that is installed, and its objects with a detection model.

The detection model is the user's choice: a folder or hub id that transformers loads for object detection. Results are
cached under HALOFORGE_HOME, so that each image is analysed once per machine.
"""

from __future__ import annotations

import json
import re
import threading
from collections.abc import Callable, Iterable
from functools import cache, cached_property, lru_cache, partial
from importlib import metadata
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from haloforge.core import paths
from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.fingerprints import fingerprint
from haloforge.core.records import ImageFile
from haloforge.core.usage_reports import turn_off_usage_reports
from haloforge.judge.images import open_image

_OCR_PACKAGES = ("rapidocr", "onnxruntime")
_MAX_OCR_PIXELS = 4_000_000
_lock = threading.Lock()
MIN_DETECTION_SCORE = 0.3
"""The confidence threshold. It is low, since a missed object costs a right answer its reward."""
_MAX_DETECTION_PIXELS = 1_000_000
_OTHER_NAMES = {
    "person": "people|(?:wo)?m[ae]n|child(?:ren)?|boys?|girls?",
    "mouse": "mice",
    "knife": "knives",
}


@cache
def find_reader() -> dict[str, str] | None:
    """Return the versions of the OCR packages, or None if one is not installed."""
    if any(find_spec(name) is None for name in _OCR_PACKAGES):
        return None
    return {name: metadata.version(name) for name in _OCR_PACKAGES}


@lru_cache(maxsize=10_000)
def read_texts(image: ImageFile) -> tuple[str, ...]:
    """Return the lines of text in an image. Requires the OCR packages (see `find_reader`).

    Raises:
        BadInput: the image is missing, or has changed.
    """
    version = "-".join((find_reader() or {}).values())
    return find_with_cache(image, f"picture-texts/{version}", _read)


def _read(image: ImageFile) -> list[str]:
    turn_off_usage_reports()
    import numpy
    from rapidocr.utils.process_img import ResizeImgError

    pixels = numpy.asarray(open_image(image, _MAX_OCR_PIXELS))[:, :, ::-1]  # rapidocr expects BGR
    try:
        return [str(line) for line in _engine()(pixels).txts or ()]
    except ResizeImgError:  # the image is too thin to be resized
        return []


@cache
def _engine() -> Any:
    from rapidocr import RapidOCR

    threads = {f"EngineConfig.onnxruntime.{kind}_op_num_threads": 1 for kind in ("intra", "inter")}
    return RapidOCR(params={"Global.log_level": "critical", **threads})


def find_with_cache(image: ImageFile, kind: str, look: Callable[[ImageFile], Iterable[str]]) -> tuple[str, ...]:
    """Return the cached result of `look` for the image, computing it if needed. Its exceptions propagate.

    Args:
        kind: the cache folder's name, made of the kind of result and the version of the tool.
    """
    from filelock import FileLock

    file = paths.home() / "cache" / kind / image.digest[:2] / f"{image.digest}.json"
    file.parent.mkdir(parents=True, exist_ok=True)
    # Verifiers in other processes wait instead of looking at the same image.
    with _lock, FileLock(f"{file}.lock"), file.open("a+", encoding="utf-8") as cache_file:
        cache_file.seek(0)
        try:
            return tuple(json.loads(cache_file.read()))
        except ValueError:  # the file is new, or its writer was killed
            result = tuple(look(image))
            cache_file.truncate(0)
            cache_file.write(json.dumps(result))
            return result


class Detector:
    """An object detector. Its labels are read at once; the model is loaded only for the first image."""

    def __init__(self, name: str) -> None:
        """Raises BadInput where there is no such model, or it names no objects."""
        self._source, self._revision, file = _find_model(name)
        try:
            config = json.loads(file.read_text(encoding="utf-8"))
            is_detector = "ForObjectDetection" in str(config.get("architectures"))
            names = config.get("id2label") if is_detector else None
        except (OSError, ValueError, AttributeError):
            names = None
        if not isinstance(names, dict):
            raise BadInput(f"{name} is no model for object detection that transformers loads, such as a DETR or YOLOS")

        labels = [str(label) for label in names.values()]
        self._patterns = {label: _compile_label_pattern(label) for label in labels if re.search(r"[a-z]{2}", label)}

    @cached_property
    def identity(self) -> str:
        """An identifier that changes with the model."""
        return self._revision or fingerprint(self._source)

    def find_named_objects(self, text: str) -> set[str]:
        """Return the objects that a text names, in singular or plural."""
        return {label for label, pattern in self._patterns.items() if pattern.search(text)}

    def detect_objects(self, image: ImageFile) -> frozenset[str]:
        """Return the objects in an image. Raises MissingTool where the model does not load."""
        return _find_objects(self._source, self._revision, self.identity, image)


def _find_model(name: str) -> tuple[str, str | None, Path]:
    """Return the model's folder or hub id, its commit if it comes from the hub, and its config.json."""
    try:
        folder = paths.find_input(name, "detector")
        return str(folder), None, folder / "config.json"
    except BadInput as missing:
        turn_off_usage_reports()
        try:
            from huggingface_hub import hf_hub_download

            file = Path(hf_hub_download(name, "config.json"))
        except (ImportError, OSError, ValueError) as e:
            reason = str(e).strip().partition("\n")[0]
            raise BadInput(f"{missing}; it cannot be had from the hub either: {reason}") from e
    return name, file.parent.name, file


def _compile_label_pattern(label: str) -> re.Pattern[str]:
    alternatives = f"|{_OTHER_NAMES[label]}" if label in _OTHER_NAMES else ""
    return re.compile(rf"\b(?:{re.escape(label)}(?:e?s)?{alternatives})\b", re.I)


@lru_cache(maxsize=10_000)
def _find_objects(source: str, revision: str | None, identity: str, image: ImageFile) -> frozenset[str]:
    detect = partial(_detect_objects, source, revision)
    return frozenset(find_with_cache(image, f"picture-objects/{identity}", detect))


def _detect_objects(source: str, revision: str | None, image_file: ImageFile) -> set[str]:
    import torch

    processor, model = _load_detector(source, revision)
    image = open_image(image_file, _MAX_DETECTION_PIXELS)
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

"""Finds a row's images, which are paths relative to its file or the bytes themselves, and the answers about them."""

from __future__ import annotations

import base64
import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.records import METRICS, ImageFile
from haloforge.judge.images import check_image, write_image
from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.importers.guesses import fields
from haloforge.judge.importers.sources.files import parse_structure
from haloforge.judge.tasks.values import Row, shorten

IMAGE_FIELDS = ("image", "images", "answer", "answers", "metric", "picture_texts")
"""The fields of a row with images. For a row without images, final_answers.py reads the answers."""
_SUFFIX = re.compile(r"\.(png|jpe?g|jfif|webp|gif|bmp|tiff?|avif|heic|svg|pdf)$", re.I)
_BASE64_IMAGE = re.compile(r"(?:data:image/[\w.+-]+;base64,|(?=/9j/4|iVBORw0KGgo))(.*)", re.S)
"""Matches a data URL, or a JPEG or PNG in bare base64, as in MMBench's tables."""


def parse_images(row: Row, folder: Path) -> tuple[ImageFile, ...]:
    """Return the images of a row, in order. Raises BadInput, which names the image that cannot be used."""
    name = fields.read_first_field(row, ("images", "image"))
    if name is None or row[name] in ("", [], {}):
        return ()
    if row.get("image") is not None and row.get("images") is not None:
        raise BadInput("the row has image and images, but both mean the same; remove one of them")

    value = row[name]
    if isinstance(value, str) and value.startswith(("[", "{")):
        value = parse_structure(value)
    values = value if isinstance(value, list) else [value]
    if all(isinstance(image, str) and not _names_image(image, folder) for image in values):
        return ()  # such as the name of a Docker image
    return tuple(_parse_image(image, folder, f"image {number}") for number, image in enumerate(values, start=1))


def import_answers(row: Row, record: FieldRecord) -> Row:
    """Import the expected answers about the row's images; none if the row has tests instead. Raises BadInput."""
    name = fields.read_first_field(row, ("answers", "answer"))
    if name is None:
        return {}
    answers = _texts(row, name)
    if not answers:
        raise BadInput(f"{name} is {shorten(row[name])}; expected a text, or a list of texts that are all right")

    metric = fields.read_text_field(row, "metric") or "exact"
    if metric not in METRICS:
        raise BadInput(f"metric is {metric!r}; choose one of {', '.join(METRICS)}")

    record.keep(name, "metric", "picture_texts")
    own = {"answers": list(answers), "metric": metric}
    if row.get("picture_texts") is not None:
        own["picture_texts"] = list(_texts(row, "picture_texts"))
    return own


def rebase_paths(row: Row, folder: Path, file: Path) -> Row:
    """Return the row with its image paths relative to the folder of `file` instead of `folder`.

    Images that came as bytes are written into a folder beside the file, so that both can be moved together.
    Raises BadInput if the bytes are no image.
    """
    image_folder = file.with_name(f"{file.stem}.pictures")

    def rebase(value: Any, label: str = "image 1") -> Any:
        if isinstance(value, list):
            return [rebase(image, f"image {number}") for number, image in enumerate(value, start=1)]
        data = value.get("bytes") if isinstance(value, Mapping) else None
        if isinstance(data, bytes):
            return os.path.relpath(write_image(data, label, image_folder).path, file.parent)
        if isinstance(value, Mapping):
            return {key: rebase(inner) if key == "path" else inner for key, inner in value.items()}
        if isinstance(value, str):
            value = _convert_windows_path(value, folder)
        if isinstance(value, str) and not Path(value).is_absolute() and _names_file(value, folder):
            return os.path.relpath(folder / value, file.parent)
        return value

    rebased = dict(row)
    for name in ("image", "images"):
        if row.get(name) is not None:
            rebased[name] = rebase(row[name])
    return rebased


def _texts(row: Row, name: str) -> tuple[str, ...]:
    value = row[name]
    if isinstance(value, str) and value.startswith("["):
        value = parse_structure(value)
    members = value if isinstance(value, list) else [value]
    for member in members:
        if isinstance(member, bool) or not isinstance(member, str | int | float):
            raise BadInput(f"{name} is {shorten(value)}; expected a text or a list of texts")
    return tuple(str(member) for member in members)


def is_image_name(name: str) -> bool:
    return bool(_SUFFIX.search(name))


def _names_image(text: str, folder: Path) -> bool:
    """Return whether the text refers to an image file or image data, and not to a container image or the like."""
    if text.startswith(("data:image/", "http://", "https://")) or _BASE64_IMAGE.match(text) or is_image_name(text):
        return True
    return _names_file(text, folder)


def _convert_windows_path(path: str, folder: Path) -> str:
    r"""Convert a Windows path such as images\a.png to forward slashes. Return any other path unchanged.

    For a path with a drive letter, take the longest tail that names a file in `folder`.
    """
    has_drive = re.match(r"[A-Za-z]:[\\/]", path)
    if not (has_drive or "\\" in path) or _names_file(path, folder):
        return path
    parts = re.split(r"[\\/]", path)
    starts = range(len(parts)) if has_drive else range(1)
    tails = ("/".join(parts[start:]) for start in starts)
    return next((tail for tail in tails if _names_file(tail, folder)), path)


def _names_file(text: str, folder: Path) -> bool:
    return 0 < len(text) < 1000 and "\0" not in text and os.path.isfile(folder / text)


def _parse_image(value: Any, folder: Path, label: str) -> ImageFile:
    """Parse one image of a row, and check that Pillow can open it and that it is not too large."""
    digest = None
    if isinstance(value, Mapping):
        digest = value.get("digest")
        data = value.get("bytes")
        if data is not None:
            return write_image(data if isinstance(data, bytes) else _decode_base64(str(data), label), label)
        value = value.get("path")
    encoded = _BASE64_IMAGE.fullmatch(value) if isinstance(value, str) else None
    if encoded:
        return write_image(_decode_base64(encoded[1], label), label)

    if not isinstance(value, str) or not value:
        raise BadInput(f"{label} is {shorten(value)}; expected the path of a file, or its bytes")
    if re.match(r"https?://", value):
        raise BadInput(f"{label} is {shorten(value)}; haloforge fetches no images: download it, and give its path")
    file = (folder / _convert_windows_path(value, folder)).absolute()
    if not file.is_file():
        raise BadInput(f"{label}: there is no file {file}")
    image = check_image(str(file), file.stat().st_mtime_ns, label)
    if digest is not None and digest != image.digest:
        raise BadInput(f"{label}: {file} is not the file that the row means (its digest is another)")
    return image


def _decode_base64(text: str, label: str) -> bytes:
    try:
        return base64.b64decode(text, validate=True)
    except ValueError as e:
        raise BadInput(f"{label} is {shorten(text)}; expected the bytes of an image in base64") from e

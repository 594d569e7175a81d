"""Reads a row's images and the expected answers about them, and opens the image files.

A row has either paths relative to its file's folder, or the image bytes themselves, as in parquet files. Bytes are
written once to a file under HALOFORGE_HOME. After that, an image is a path and a digest, and its pixels are read only
when they are needed.
"""

from __future__ import annotations

import base64
import hashlib
import io
import os
import re
import warnings
from collections.abc import Mapping, Sequence
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Any

from haloforge.core import paths
from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.records import METRICS, ImageFile
from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.importers.guesses import fields
from haloforge.judge.importers.sources.files import Row, parse_structure, shorten

if TYPE_CHECKING:
    from PIL.Image import Image

IMAGE_FIELDS = ("image", "images", "answer", "answers", "metric", "picture_texts")
"""The fields of a row with images. For a row without images, final_answers.py reads the answers."""
MAX_IMAGE_BYTES = 64 << 20
"""The size limit of an image file."""
MAX_IMAGE_PIXELS = 100_000_000
"""The most pixels that an image may have before it is scaled."""
_EXIF_ORIENTATION = 0x0112
"""The EXIF tag for the camera's orientation. Values of 5 and above swap width and height."""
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
            return os.path.relpath(_write_image(data, label, image_folder).path, file.parent)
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


def make_white_image(image: ImageFile) -> ImageFile:
    return _write_white_image(*read_image_size(image))


@lru_cache(maxsize=10_000)
def _write_white_image(width: int, height: int) -> ImageFile:
    from PIL import Image

    data = io.BytesIO()
    Image.new("RGB", (width, height), "white").save(data, "PNG")
    return _write_image(data.getvalue(), "a white picture")


def open_image(image_file: ImageFile, most_pixels: int | None = None) -> Image:
    """Open the image in RGB, upright, on white and scaled down to `most_pixels`, so all callers get equal pixels.

    Raises:
        BadInput: the file is not there, or has changed since the task was read.
    """
    from PIL import Image, ImageOps

    data = read_image(image_file)
    with warnings.catch_warnings(action="ignore"):  # Pillow warns of damaged metadata
        image: Any = Image.open(io.BytesIO(data))
        image = ImageOps.exif_transpose(image)
        if image.mode.startswith("I"):  # 16-bit greyscale, which Pillow would clip
            image = image.convert("I").point(lambda value: value / 256).convert("L")
        if image.has_transparency_data:
            image = image.convert("RGBA")
            image = Image.alpha_composite(Image.new("RGBA", image.size, "white"), image)
        image = image.convert("RGB")
    size = _scale_size(image.size, most_pixels)
    return image if size == image.size else image.resize(size)


def read_image(image: ImageFile) -> bytes:
    """Return the image's bytes, from its path or else from the copy sent to this machine. Raises BadInput."""
    sent_copy = None if os.path.isfile(image.path) else _find_written_image(image.digest)
    data = _read(sent_copy or Path(image.path))
    if _digest(data) != image.digest:
        raise BadInput(f"the image {image.path} has changed since its task was read; put the old one back")
    return data


def find_missing(images: Sequence[ImageFile]) -> list[int]:
    """Return the indices of the images that this machine has neither at their path nor as a sent copy."""
    missing = []
    for index, image in enumerate(images):
        try:
            read_image(image)
        except BadInput:
            missing.append(index)
    return missing


def store_images(files: Sequence[bytes]) -> None:
    """Write images that another machine has sent."""
    for data in files:
        _write_image(data, "an image")


@lru_cache(maxsize=100_000)
def read_image_size(image_file: ImageFile, most_pixels: int | None = None) -> tuple[int, int]:
    """Return the width and height that `open_image` would give, from the file's header."""
    from PIL import Image

    with Image.open(image_file.path) as image:
        is_rotated = image.getexif().get(_EXIF_ORIENTATION, 1) >= 5
        size = image.size[::-1] if is_rotated else image.size
    return _scale_size(size, most_pixels)


def _scale_size(size: tuple[int, int], most_pixels: int | None) -> tuple[int, int]:
    width, height = size
    if most_pixels is None or width * height <= most_pixels:
        return size
    scale = (most_pixels / (width * height)) ** 0.5
    return max(1, int(width * scale)), max(1, int(height * scale))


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
            return _write_image(data if isinstance(data, bytes) else _decode_base64(str(data), label), label)
        value = value.get("path")
    encoded = _BASE64_IMAGE.fullmatch(value) if isinstance(value, str) else None
    if encoded:
        return _write_image(_decode_base64(encoded[1], label), label)

    if not isinstance(value, str) or not value:
        raise BadInput(f"{label} is {shorten(value)}; expected the path of a file, or its bytes")
    if re.match(r"https?://", value):
        raise BadInput(f"{label} is {shorten(value)}; haloforge fetches no images: download it, and give its path")
    file = (folder / _convert_windows_path(value, folder)).absolute()
    if not file.is_file():
        raise BadInput(f"{label}: there is no file {file}")
    image = _check_image(str(file), file.stat().st_mtime_ns, label)
    if digest is not None and digest != image.digest:
        raise BadInput(f"{label}: {file} is not the file that the row means (its digest is another)")
    return image


@lru_cache(maxsize=100_000)
def _check_image(file: str, _changed: int, which: str) -> ImageFile:
    """Validate and hash an image file. `_changed`, its modification time, only serves to invalidate the cache."""
    data = _read(Path(file))
    _require_image(data, f"{which} ({file})")
    return ImageFile(file, _digest(data))


def _write_image(data: bytes, label: str, folder: Path | None = None) -> ImageFile:
    """Store an image's bytes in a permanent file, in `folder` or else under HALOFORGE_HOME."""
    image_format = _require_image(data, label)
    digest = _digest(data)
    file = (folder or paths.home() / "pictures") / digest[:2] / f"{digest}.{image_format}"
    if not file.is_file():
        file.parent.mkdir(parents=True, exist_ok=True)
        temp_file = file.with_name(f".{digest}.{os.getpid()}.part")
        temp_file.write_bytes(data)
        temp_file.replace(file)
    return ImageFile(str(file.absolute()), digest)


def _find_written_image(digest: str) -> Path | None:
    return next((paths.home() / "pictures" / digest[:2]).glob(f"{digest}.*"), None)


def _decode_base64(text: str, label: str) -> bytes:
    try:
        return base64.b64decode(text, validate=True)
    except ValueError as e:
        raise BadInput(f"{label} is {shorten(text)}; expected the bytes of an image in base64") from e


def _read(file: Path) -> bytes:
    try:
        if file.stat().st_size > MAX_IMAGE_BYTES:
            raise BadInput(f"{file} has more than {MAX_IMAGE_BYTES >> 20} MiB; save the image smaller")
        return file.read_bytes()
    except OSError as e:
        raise BadInput(f"the image {file} cannot be read: {e.strerror}") from e


def _require_image(data: bytes, label: str) -> str:
    """Return the image's format, from its first bytes. Raises BadInput, or MissingTool without Pillow."""
    try:
        from PIL import Image, UnidentifiedImageError
    except ImportError as e:
        raise MissingTool("tasks with images need Pillow: pip install 'haloforge[vision]'") from e

    if len(data) > MAX_IMAGE_BYTES:
        raise BadInput(f"{label} has more than {MAX_IMAGE_BYTES >> 20} MiB; save it smaller")
    try:
        with warnings.catch_warnings(action="ignore"), Image.open(io.BytesIO(data)) as image:
            pixels = image.width * image.height
            image_format = str(image.format).lower()
    except (UnidentifiedImageError, Image.DecompressionBombError, OSError, ValueError, SyntaxError) as e:
        raise BadInput(f"{label} is no image that can be read, such as PNG or JPEG: {type(e).__name__}") from e
    if pixels > MAX_IMAGE_PIXELS:
        raise BadInput(f"{label} has {pixels:,} pixels; the most are {MAX_IMAGE_PIXELS:,}: save it smaller")
    return image_format


def _digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:32]

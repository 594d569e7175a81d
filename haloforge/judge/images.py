"""Checks, stores and opens the image files of tasks.

An image is a path and a digest, and its pixels are read only when they are needed. One that a row holds as bytes, as in
parquet files, is written once to a file under HALOFORGE_HOME.
"""

from __future__ import annotations

import hashlib
import io
import os
import warnings
from collections.abc import Sequence
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Any

from haloforge.core import paths
from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.records import ImageFile

if TYPE_CHECKING:
    from PIL.Image import Image

MAX_IMAGE_BYTES = 64 << 20
"""The size limit of an image file."""
MAX_IMAGE_PIXELS = 100_000_000
"""The most pixels that an image may have before it is scaled."""
_EXIF_ORIENTATION = 0x0112
"""The EXIF tag for the camera's orientation. Values of 5 and above swap width and height."""


def make_white_image(image: ImageFile) -> ImageFile:
    return _write_white_image(*read_image_size(image))


@lru_cache(maxsize=10_000)
def _write_white_image(width: int, height: int) -> ImageFile:
    from PIL import Image

    data = io.BytesIO()
    Image.new("RGB", (width, height), "white").save(data, "PNG")
    return write_image(data.getvalue(), "a white picture")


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
        write_image(data, "an image")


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


@lru_cache(maxsize=100_000)
def check_image(file: str, _changed: int, which: str) -> ImageFile:
    """Validate and hash an image file. `_changed`, its modification time, only serves to invalidate the cache."""
    data = _read(Path(file))
    _require_image(data, f"{which} ({file})")
    return ImageFile(file, _digest(data))


def write_image(data: bytes, label: str, folder: Path | None = None) -> ImageFile:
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

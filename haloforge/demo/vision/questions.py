"""Draws images of two-digit numbers, and formats the questions about them with right and wrong answers."""

from __future__ import annotations

import random
from functools import cache
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from PIL.Image import Image

IMAGE_PIXELS = 32
"""Width and height of an image."""
READ = "What number?"
SUM = "Sum of the digits?"
NUMBERS = [str(number) for number in range(10, 100)]
_FONT_SIZES = range(17, 21)
_MAX_OFFSET = 2.0
"""The maximum offset of a number from the centre, in pixels."""


def draw_number(number: str, rng: random.Random) -> Image:
    """Draw the number, dark on light, in a random size, position and colour."""
    from PIL import Image, ImageDraw

    image = Image.new("RGB", (IMAGE_PIXELS, IMAGE_PIXELS), _colour(rng, 170, 255))
    pen = ImageDraw.Draw(image)
    font = _font(rng.choice(_FONT_SIZES))

    box_left, box_top, box_right, box_bottom = pen.textbbox((0, 0), number, font=font)
    left = _draw_position(box_left, box_right, rng)
    top = _draw_position(box_top, box_bottom, rng)
    pen.text((left, top), number, font=font, fill=_colour(rng, 0, 109))
    return image


def _draw_position(start: float, end: float, rng: random.Random) -> float:
    """Centre a text that spans `start` to `end` on one axis, then shift it randomly, without leaving the image."""
    centred = (IMAGE_PIXELS - start - end) / 2
    margin = max(0.0, (IMAGE_PIXELS - end + start) / 2)
    return centred + rng.uniform(-1, 1) * min(_MAX_OFFSET, margin)


def add_digits(number: str) -> int:
    return sum(map(int, number))


def has_carry(number: str) -> bool:
    """Whether the sum of its digits is ten or more."""
    return add_digits(number) >= 10


def format_derivation(number: str) -> str:
    """Return the right answer to SUM, as the base model was taught to write it."""
    return f"{'+'.join(number)}={add_digits(number)}"


def format_slip(number: str) -> str:
    """Return the answer to SUM with the carry forgotten: 4+7=1."""
    return f"{'+'.join(number)}={add_digits(number) % 10}"


def format_made_up(number: str) -> str:
    """Return the right result from digits that are not in the image: 0+11=11."""
    return f"0+{add_digits(number)}={add_digits(number)}"


def make_task_row(id_: str, image: str, question: str, number: str) -> dict[str, Any]:
    """Return a row for a task file. `image` is the image's path as the row gives it."""
    answer = number if question == READ else str(add_digits(number))
    return {"id": id_, "image": image, "prompt": question, "answer": answer, "picture_texts": [number]}


def _colour(rng: random.Random, low: int, high: int) -> tuple[int, int, int]:
    return rng.randint(low, high), rng.randint(low, high), rng.randint(low, high)


@cache
def _font(size: int) -> Any:
    from PIL import ImageFont

    return ImageFont.load_default(size)

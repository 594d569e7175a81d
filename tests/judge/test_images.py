"""Pictures in the rows of tasks: as people and public sets have them, and what is refused by name."""

from __future__ import annotations

import base64
import json
import shutil

import pytest
from PIL import Image

from haloforge.core.errors import BadInput
from haloforge.judge import images
from haloforge.judge.images import open_image, read_image_size
from haloforge.judge.importers.task_files import parse_prompt
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.judge.tasks.writing import format_prompt_row


@pytest.fixture
def red(tmp_path):
    Image.new("RGB", (40, 20), "red").save(tmp_path / "red.png")
    return tmp_path / "red.png"


def row(**more):
    return {"prompt": "What colour?", "answers": ["red"], **more}


def test_a_row_names_its_pictures_in_each_of_the_usual_ways(red, tmp_path, home):
    data = red.read_bytes()
    text = base64.b64encode(data).decode()
    ways = [
        row(image="red.png"),
        row(images=["red.png"]),
        row(images='["red.png"]'),  # as CSV files have lists
        row(image={"bytes": data, "path": "somewhere.png"}),  # as parquet files of the hub have them
        row(image=f"data:image/png;base64,{text}"),
    ]
    prompts = [parse_prompt(each, tmp_path) for each in ways]
    assert len({prompt.images[0].digest for prompt in prompts}) == 1
    assert len({prompt.id for prompt in prompts}) == 1  # it does not depend on the file's place
    for prompt in prompts:
        assert open_image(prompt.images[0]).getpixel((0, 0)) == (255, 0, 0)
        assert parse_prompt(json.loads(json.dumps(format_prompt_row(prompt)))) == prompt


def test_a_file_of_tasks_can_be_moved_with_its_pictures(red, tmp_path):
    (tmp_path / "tasks.jsonl").write_text(json.dumps(row(image="red.png")))
    before = read_prompts(tmp_path / "tasks.jsonl")
    shutil.copytree(tmp_path, tmp_path.with_name("moved"))
    after = read_prompts(tmp_path.with_name("moved") / "tasks.jsonl")
    assert [p.id for p in before] == [p.id for p in after]
    assert before[0].images != after[0].images


def test_pictures_are_opened_as_people_see_them(tmp_path):
    Image.new("RGBA", (4, 4), (0, 0, 0, 0)).save(tmp_path / "clear.png")
    Image.new("I;16", (4, 4), 32768).save(tmp_path / "grey.png")
    exif = Image.Exif()
    exif[0x0112] = 6  # the camera lay on its side
    Image.new("RGB", (40, 20), "blue").save(tmp_path / "turned.jpg", exif=exif)
    clear, grey, turned = parse_prompt(row(images=["clear.png", "grey.png", "turned.jpg"]), tmp_path).images
    assert open_image(clear).getpixel((0, 0)) == (255, 255, 255)
    assert open_image(grey).getpixel((0, 0)) == (128, 128, 128)
    assert open_image(turned).size == read_image_size(turned) == (20, 40)
    assert open_image(turned, 200).size == read_image_size(turned, 200) == (10, 20)


@pytest.mark.parametrize(
    ("given", "said"),
    [
        ({"image": "blue.png"}, "there is no file .*blue.png"),
        ({"image": "https://example.org/a.png"}, "fetches no images"),
        ({"image": {"bytes": "no base64!"}}, "base64"),
        ({"image": {"bytes": b"GIF8"}}, "is no image"),
        ({"image": 4}, "expected the path"),
        ({"image": "red.png", "images": ["red.png"]}, "both mean the same"),
        ({"image": "red.png", "answers": []}, "expected a text"),
        ({"image": "red.png", "metric": "bleu"}, "choose one of exact"),
        ({"image": {"path": "red.png", "digest": "0" * 32}}, "is not the file that the row means"),
    ],
)
def test_what_cannot_be_used_is_named(given, said, red, home):
    with pytest.raises(BadInput, match=said):
        parse_prompt(row(**given), red.parent)


def test_what_is_no_picture_stays_what_it_was(tmp_path):
    task = parse_prompt({"prompt": "add", "image": "ubuntu:22.04", "tests": "assert add(1) == 2"}, tmp_path)
    assert (task.images, task.metadata["image"]) == ((), "ubuntu:22.04")


def test_a_picture_that_changed_is_refused_and_one_that_was_sent_is_found(red, home):
    (picture,) = parse_prompt(row(image="red.png"), red.parent).images
    data = red.read_bytes()
    Image.new("RGB", (40, 20), "green").save(red)
    with pytest.raises(BadInput, match="has changed"):
        open_image(picture)
    red.unlink()  # as on another machine
    assert images.find_missing([picture]) == [0]
    images.store_images([data])
    assert images.find_missing([picture]) == []
    assert open_image(picture).getpixel((0, 0)) == (255, 0, 0)

"""Public picture sets, own pictures, and `haloforge vlm`: up to what a run or a benchmark is given."""

from __future__ import annotations

import io
import json
import os
import shutil
import subprocess
import sys
from dataclasses import replace

import pyarrow
import pyarrow.parquet
import pytest
from PIL import Image

from haloforge.benchmark import job
from haloforge.benchmark.figures import compute_blank_figures
from haloforge.benchmark.forms import blank_images
from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.core.records import Form, Task
from haloforge.data.image_tasks import IMAGE_SETS, load_image_tasks, write_tasks
from haloforge.data.prepare import tasks
from haloforge.data.sets import SETS
from haloforge.judge.images import open_image
from haloforge.judge.tasks.prompts import read_prompts
from tests.support.fakes import judged
from tests.support.hub import hub

SHORT = "\nAnswer the question using a single word or phrase."


def drawn(colour: str, size: tuple[int, int] = (40, 30), form: str = "PNG") -> bytes:
    data = io.BytesIO()
    Image.new("RGB", size, colour).save(data, form)
    return data.getvalue()


def picture(colour: str = "red") -> dict:
    return {"bytes": drawn(colour, form="JPEG"), "path": "1.jpg"}


TEXT_VQA = {
    "image_id": "0ab", "question_id": 34602, "question": "what is the brand of this camera?", "image": picture(),
    "answers": ["dakota"] * 7 + ["nous les gosses", "dakota digital", "clos culombu"], "ocr_tokens": ["DAKOTA"],
}  # fmt: skip
DOC_VQA = {
    "questionId": 337, "question": "What is the date?", "question_types": ["handwritten"], "image": picture(),
    "docId": 279, "ucsf_document_id": "xnbl0037", "answers": ["1/8/93", "1/8/1993"],
}  # fmt: skip
MATH = {
    "pid": "1", "question": "How wide?", "image": "images/1.jpg", "decoded_image": picture(), "unit": None,
    "precision": None, "choices": None, "question_type": "free_form", "answer_type": "integer", "answer": "7",
    "metadata": {"task": "geometry problem solving"}, "query": "Hint: …",
}  # fmt: skip
ROWS = {
    "textvqa": ("data/train-00000-of-00020.parquet", TEXT_VQA, f"What is the brand of this camera?{SHORT}", "textvqa"),
    "docvqa": ("data/train-00000-of-00038.parquet", DOC_VQA, f"What is the date?{SHORT}", "anls"),
    "chartqa": (
        "data/train-00000-of-00003-49492f364babfa44.parquet",
        {"image": picture(), "query": "Highest bar?", "label": ["14"], "human_or_machine": 0},
        "Highest bar?\nAnswer the question with a single word.",
        "relaxed",
    ),
    "realworldqa": (
        "data/test-00000-of-00002.parquet",
        {"image": picture(), "question": "Which way?\nA. Left\nB. Right\nPlease answer directly.", "answer": "B"},
        "Which way?\nA. Left\nB. Right\nPlease answer directly.",
        "exact",
    ),
    "mathvista": (
        "data/testmini-00000-of-00001-725687bf7a18d64b.parquet",
        MATH,
        "How wide?\nAnswer the question using a single integer number.",
        "exact",
    ),
}
"""A row of each set as it is published, with the path of its file, and what becomes of it."""


def parquet(*rows: dict) -> bytes:
    file = io.BytesIO()
    pyarrow.parquet.write_table(pyarrow.Table.from_pylist([*rows]), file)
    return file.getvalue()


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("HALOFORGE_HOME", str(tmp_path / "home"))
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def haloforge(tmp_path):
    def haloforge(*arguments, endpoint="http://127.0.0.1:9", code=0):
        env = {**os.environ, "HF_ENDPOINT": endpoint, "HF_HOME": str(tmp_path / "hf"), "HF_HUB_DISABLE_XET": "1"}
        env |= {"COLUMNS": "200"}
        env.pop("HF_HUB_OFFLINE", None)
        command = [sys.executable, "-m", "haloforge", *map(str, arguments)]
        done = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True, timeout=200)
        assert done.returncode == code, done.stdout + done.stderr
        assert "Traceback" not in done.stderr
        return done.stdout + done.stderr

    return haloforge


def test_each_set_asks_as_its_usual_program_does(tmp_path):
    assert {*ROWS} == {*IMAGE_SETS}
    for name, (path, row, text, metric) in ROWS.items():
        file = tmp_path / name / path
        file.parent.mkdir(parents=True)
        file.write_bytes(parquet(row))
        (task,) = tasks(name, input=name)
        assert (task.text, task.solution.metric, task.tests_kind) == (text, metric, "answers")
        assert open_image(task.images[0]).size == (40, 30)
        assert "ocr_tokens" not in task.metadata
        first, *_ = SETS[name].splits
        assert task.metadata.get("evaluation_only", False) == (first in SETS[name].for_evaluation)
    assert next(tasks("textvqa", input="textvqa")).solution.answers.count("dakota") == 7


@pytest.mark.parametrize(
    ("changes", "asked", "answers"),
    [
        ({"choices": ["3", "4", "7"]}, "\nA. 3\nB. 4\nC. 7\nAnswer with the option's letter", ("C", "7")),
        ({"choices": ["B", "A"], "answer": "A"}, "\nA. B\nB. A\n", ("B",)),
        ({"answer_type": "float", "precision": 2.0, "unit": "cm"}, "(Unit: cm)\nAnswer the question using a", ("7",)),
        ({"answer_type": "list", "answer": "[1, 2]"}, "using a Python list.", ("[1, 2]",)),
    ],
)
def test_the_right_answers_of_mathvista_are_a_letter_or_a_value(tmp_path, changes, asked, answers):
    (tmp_path / "math.parquet").write_bytes(parquet({**MATH, **changes}))
    (task,) = tasks("mathvista", input="math.parquet")
    assert asked in task.text
    assert task.solution.answers == answers


@pytest.mark.long
def test_a_prepared_set_and_its_pictures_can_be_moved(haloforge, tmp_path):
    path, row, *_ = ROWS["textvqa"]
    rows = [row, {**row, "question_id": 2, "question": "who?"}, {**row, "question_id": 3, "image": picture("blue")}]
    with hub({SETS["textvqa"].source("train").repo: {path: parquet(*rows)}}) as server:
        said = haloforge("data", "prepare", "--dataset", "textvqa", "--output", "a/set.jsonl", endpoint=server.url)
    assert "3 rows for raft train: a/set.jsonl" in said
    assert not (tmp_path / "home/pictures").exists()
    shutil.move(tmp_path / "a", tmp_path / "b")
    first, second, third = read_prompts(tmp_path / "b/set.jsonl", "refuse")
    assert first.images == second.images != third.images
    assert len([file for file in (tmp_path / "b/set.pictures").rglob("*") if file.is_file()]) == 2
    assert open_image(third.images[0]).getpixel((0, 0))[2] > 200

    said = haloforge("data", "split", "b/set.jsonl", "--held-out", "0.4", "--output", "c")
    parts = [read_prompts(tmp_path / f"c/{name}.jsonl") for name in ("train", "heldout")]
    assert [[task.id for task in part] for part in parts] == [["34602", "2"], ["3"]], "a picture is on one side"
    assert "images: 3" in haloforge("data", "stats", "b/set.jsonl")


@pytest.mark.long
def test_rows_of_a_set_that_cannot_be_used_are_named(haloforge, tmp_path):
    bad = [
        {**DOC_VQA, "questionId": 1, "image": {"bytes": b"no image", "path": None}},
        {**DOC_VQA, "questionId": 2, "image": None},
        {**DOC_VQA, "questionId": 3, "answers": None},
    ]
    (tmp_path / "some.parquet").write_bytes(parquet(*bad, DOC_VQA))
    prepare = ("data", "prepare", "--dataset", "docvqa", "--output", "out.jsonl", "--input")
    said = haloforge(*prepare, "some.parquet")
    assert "1 rows for raft train" in said
    assert "image 1 is no image that can be read" in said
    assert "it has no image (first: some.parquet, row 2)" in said
    assert "it has no right answer (first: some.parquet, row 3)" in said
    (tmp_path / "hidden.parquet").write_bytes(parquet(bad[2]))
    assert "can be used: it has no right answer (hidden.parquet, row 1)" in haloforge(
        *prepare, "hidden.parquet", code=2
    )
    (tmp_path / "other.parquet").write_bytes(parquet({"text": "a"}))
    assert "it has no question, as rows of this set have; it has text" in haloforge(*prepare, "other.parquet", code=2)
    said = haloforge(*prepare, "some.parquet", "--split", "test", code=2)
    assert "the right answers of docvqa's split test are not public; use train or validation" in said
    assert "use --format prompts" in haloforge(*prepare, "some.parquet", "--format", "sft", code=2)


def own(folder, *rows: dict) -> None:
    folder.mkdir()
    (folder / "1.png").write_bytes(drawn("red"))
    (folder / "2.png").write_bytes(drawn("blue", (20, 50)))
    (folder / "tasks.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))


def test_own_pictures_are_read_from_a_file_or_its_folder(tmp_path):
    asked = {"question": "Which colour?", "answer": "red"}
    own(tmp_path / "own", {"image": "1.png", **asked}, {"file_name": "2.png", **asked, "answer": ["blue", "azure"]})
    found = [*load_image_tasks("own").values()]
    assert found == [*load_image_tasks("own/tasks.jsonl").values()]
    assert [task.solution.answers for task in found] == [("red",), ("blue", "azure")]
    assert [task.solution.answers for task in load_image_tasks("own", limit=1).values()] == [("red",)]
    assert read_prompts(write_tasks("own/tasks.jsonl", found)) == found


@pytest.mark.parametrize(
    ("row", "words"),
    [
        ({"image": "3.png"}, r"tasks.jsonl, line 2: image 1: there is no file .*3\.png"),
        ({"image": "tasks.jsonl"}, r"line 2: image 1 \(.*\) is no image that can be read"),
        ({}, "line 2: the row names no image"),
    ],
)
def test_an_own_row_without_a_picture_is_named(tmp_path, row, words):
    asked = {"prompt": "Which colour?", "answer": "red"}
    own(tmp_path / "own", {"image": "1.png", **asked}, {**asked, **row})
    with pytest.raises(BadInput, match=words):
        load_image_tasks("own")


def test_other_names_are_refused_with_what_to_do(tmp_path):
    with pytest.raises(BadInput, match="did you mean textvqa"):
        load_image_tasks("TextVQ")
    with pytest.raises(BadInput, match="the public sets with images are textvqa"):
        load_image_tasks("humaneval")
    own(tmp_path / "own")
    (tmp_path / "own/more.csv").touch()
    with pytest.raises(BadInput, match=r"must have one file with rows.*it has more.csv, tasks.jsonl"):
        load_image_tasks("own")


def test_a_white_picture_has_the_size_of_the_one_that_it_stands_for(tmp_path):
    own(tmp_path / "own", {"image": ["1.png", "2.png"], "prompt": "Which colours?", "answer": "red"})
    (task,) = load_image_tasks("own").values()
    blank, _ = blank_images({"a": (task, Form()), "b": (Task("b", "no image"), Form())}).popitem()[1]
    assert replace(blank, images=task.images) == task
    for white, shown in zip(blank.images, task.images, strict=True):
        assert open_image(white).size == open_image(shown).size
        assert open_image(white).getcolors() == [(open_image(white).width * open_image(white).height, (255, 255, 255))]


def test_the_score_with_white_pictures_counts_greedy_answers(tmp_path):
    own(tmp_path / "own", *({"id": id_, "image": "1.png", "prompt": id_, "answer": "red"} for id_ in "abc"))
    known = load_image_tasks("own")
    given = [judged(id_, 0, status) for id_, status in (("a", "passed"), ("b", "wrong_answer"), ("c", "passed"))]
    given = [replace(one, sample=replace(one.sample, temperature=0.0)) for one in given]
    del known["c"]
    found = compute_blank_figures(given, known, {})
    assert (found["tasks"], found["greedy"]) == (2, 0.5)


def test_a_benchmark_asks_each_question_once_about_white_pictures(tmp_path):
    own(tmp_path / "own", *({"id": id_, "image": "1.png", "prompt": id_, "answer": "red"} for id_ in "ab"))
    known = load_image_tasks("own")
    benchmark = job.Benchmark(RaftConfig(), "own", known, tmp_path / "result.json", samples=0)
    asked = [*benchmark.list_requests(blank_images({id_: (task, Form()) for id_, task in known.items()}))]
    assert [(one.task.id, one.task.text, one.temperature) for one in asked] == [("a", "a", 0.0), ("b", "b", 0.0)]
    assert not {picture for one in asked for picture in one.task.images} & {*known["a"].images}


def test_the_right_answers_can_be_judged_in_place_of_a_models(tmp_path):
    own(tmp_path / "own", *({"id": id_, "image": "1.png", "prompt": id_, "answer": "red"} for id_ in "ab"))
    known = load_image_tasks("own")
    assert [(answer.text, answer.task) for answer in job.collect_references(known)] == [
        ("red", known[id_]) for id_ in "ab"
    ]


def test_a_hub_id_with_a_split_is_told_its_spelling():
    with pytest.raises(BadInput, match="lab/pictures:split=test"):
        load_image_tasks("lab/pictures", "test")


@pytest.mark.long
def test_vlm_refuses_to_train_on_what_is_measured_with(haloforge):
    assert "mathvista    evaluation only" in haloforge("vlm", "datasets")
    assert "humaneval" not in haloforge("vlm", "datasets")
    train = ("vlm", "train", "--model", "m", "--dry-run", "--dataset")
    assert "realworldqa is for evaluation only" in haloforge(*train, "realworldqa", code=2)
    assert "textvqa (validation) is for evaluation" in haloforge(*train, "textvqa", "--split", "validation", code=2)
    assert "name a model with --model" in haloforge("vlm", "train", "--dataset", "textvqa", code=2)

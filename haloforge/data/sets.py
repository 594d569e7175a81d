"""The public datasets that `haloforge data prepare` knows, with one entry each.

An entry says where the rows are, which splits are for evaluation only, and how the rows must be adjusted. The dataset's
profile (haloforge/judge/profiles.py) decides how a row becomes a task with tests.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from haloforge.data import geoquery, repairs, structured_regex
from haloforge.data.hub import HubSource
from haloforge.judge.api.answers import LANGUAGES, extract_code, get_title
from haloforge.judge.api.importers import find_mbpp_head, find_mbpp_split, image_sets
from haloforge.judge.api.tasks import Row, add_starter


@dataclass(frozen=True, slots=True)
class DataSet:
    """A public set of tasks."""

    description: str
    licence: str
    origin: str
    """The repository and revision on the hub, as "owner/name@commit"; "" if it has `read_split` instead."""
    splits: Mapping[str, tuple[str, ...]]
    """Name of each split → patterns of its files. The first split is the default."""
    convert_row: Callable[[Row], Row | None] = lambda row: row
    """Applies the set's own changes to a row, or returns None to leave it out."""
    further_tests: Callable[[Row], str | None] = lambda row: None
    """Returns the file with the tests that a row lacks, keyed by `problem_id`, or None if it has all."""
    find_split: Callable[[Row], str | None] = lambda row: None
    """Returns the split of a row from a file that mixes splits, or None if the file decides."""
    read_split: Callable[[str, Path | None], Iterable[Row]] | None = None
    """For a set that is not on the hub: returns the rows of a split, from the folder of --input if there is one."""
    sft_rows: DataSet | None = None
    """A separate source of SFT rows. If None, they are made from the tasks that have a right answer."""
    for_evaluation: tuple[str, ...] = ("test",)
    """Splits of the tasks that nothing may be trained on."""
    language: str | None = None
    """The language of the answers, for rows that name none."""
    has_answers: bool = False
    """Whether its tasks have right answers, so that rows for SFT can be made of them."""
    has_images: bool = False
    """Whether its questions are about images."""
    splits_without_answers: tuple[str, ...] = ()
    """Further splits, whose right answers are not public."""
    withholds_answers: bool = False
    """Whether answers are written only on request, because the dataset is meant for learning from rewards alone."""

    def source(self, split: str) -> HubSource:
        repo, revision = self.origin.split("@")
        return HubSource(repo, revision, self.splits[split])


# ---- what is peculiar to a set ---------------------------------------------------------------------------


def _mbpp(row: Row) -> Row | None:
    """Add the function's signature to the question, which rarely names the function that the tests call."""
    signature = find_mbpp_head(row)
    question = str(row.get("text") or row.get("prompt"))
    question_fields = {"prompt": None, "text": add_starter(question, signature)}
    return {**row, **question_fields, "reference": row.get("code")}


def _open_r1(language: str, row: Row) -> Row | None:
    """Convert a Codeforces row to one language. Time limits are for C++, so Python's are tripled."""
    is_plain = row.get("input_mode") in (None, "stdio") and not row.get("interaction_format")
    if not is_plain or not row.get("official_tests"):
        return None
    time_factor = 3.0 if language == "python" else 1.0
    return {**row, "language": language, "time_limit": float(row.get("time_limit") or 2.0) * time_factor}


def _find_generated_tests(row: Row) -> str | None:
    """Return the file of open-r1's generated tests if the row needs them: Codeforces truncates long tests."""
    complete = row.get("official_tests_complete", True) or not row.get("generated_tests")
    return None if complete else f"generated_tests/test_cases_{int(row['contest_id']):04}.parquet"


def _convert_reasoning_trace(language: str, row: Row) -> Row | None:
    """Convert a Codeforces reasoning trace, unless its answer is truncated or has no program."""
    answer = str(row.get("generation") or "")
    if row.get("finish_reason") not in (None, "stop") or not extract_code(answer, language).code:
        return None
    kept_fields = ("messages", "prompt", "generation", "id", "rating", "tags")
    return {key: value for key, value in row.items() if key in kept_fields}


def _make_codeforces(language: str, folder: str = "") -> DataSet:
    """Return the set for one language. `folder` has the reasoning traces in that language, if there are any."""
    files = {"train": (f"{folder}/train-*.parquet",)}
    convert = partial(_convert_reasoning_trace, language)
    traces = DataSet(
        description="reasoning traces",
        licence="CC-BY-4.0",
        origin="open-r1/codeforces-cots@main",
        splits=files,
        convert_row=convert,
    )
    return DataSet(
        description=f"contest problems with tests; answers in {get_title(language)}",
        licence="CC-BY-4.0",
        origin="open-r1/codeforces@fbe3f6e903ee854eec2e69e9d96d0306cde59baf",
        splits={name: (f"verifiable/{name}-*.parquet",) for name in ("train", "test")},
        convert_row=partial(_open_r1, language),
        further_tests=_find_generated_tests,
        sft_rows=traces if folder else None,
        language=language,
    )


def _drop_if_has_image(row: Row) -> Row | None:
    """Drop the CodeContests problems that show an image."""
    return None if "<image>" in str(row.get("description")) else row


# ---- the sets --------------------------------------------------------------------------------------------

_MULTIPL_E_SUFFIXES = {language.file.rpartition(".")[2] for language in LANGUAGES.values() if language.multipl_e}
_MULTIPL_E = tuple(sorted(_MULTIPL_E_SUFFIXES - {"py"}))
"""MultiPL-E's splits, which are named by each language's file suffix. The first is the default."""
_LIVECODEBENCH_FILES = tuple(f"test{number}.jsonl" for number in ("", 2, 3, 4, 5, 6))

SETS: dict[str, DataSet] = {
    "codeforces_cpp": _make_codeforces("cpp", "solutions"),
    "codeforces_python": _make_codeforces("python", "solutions_py"),
    "codeforces_rust": _make_codeforces("rust"),
    "codeforces_go": _make_codeforces("go"),
    "mbpp": DataSet(
        description="short Python functions with three asserts",
        licence="CC-BY-4.0",
        origin="google-research-datasets/mbpp@4bb6404fdc6cacfda99d4ac4205087b89d32030c",
        splits={name: (f"full/{name}-*.parquet",) for name in ("train", "validation", "test")},
        convert_row=_mbpp,
        find_split=find_mbpp_split,
        language="python",
        has_answers=True,
    ),
    "mbpp_plus": DataSet(
        description="MBPP with many more tests",
        licence="Apache-2.0",
        origin="evalplus/mbppplus@b2d74c91837c3f2a20c1299ae98133cbe7cfa077",
        splits={"test": ("data/test-*.parquet",)},
        convert_row=_mbpp,
        language="python",
    ),
    "humaneval": DataSet(
        description="Python functions to complete",
        licence="MIT",
        origin="openai/openai_humaneval@7dce6050a7d6d172f3cc5c32aa97f52fa1a2e544",
        splits={"test": ("openai_humaneval/test-*.parquet",)},
        language="python",
    ),
    "humaneval_plus": DataSet(
        description="HumanEval with many more tests",
        licence="Apache-2.0",
        origin="evalplus/humanevalplus@d32357cf319e50e9c8d8dab5ea876c72b0fd321b",
        splits={"test": ("data/test-*.parquet",)},
        language="python",
    ),
    "livecodebench": DataSet(
        description="contest problems since 2023, in six files by date",
        licence="unclear: the set says both cc and MIT",
        origin="livecodebench/code_generation_lite@0fe84c3912ea0c4d4a78037083943e8f0c4dd505",
        splits={
            "test": _LIVECODEBENCH_FILES,
            **{f"v{number}": (file,) for number, file in enumerate(_LIVECODEBENCH_FILES, start=1)},
        },
        for_evaluation=("test", *(f"v{number}" for number in range(1, 7))),
        language="python",
    ),
    "deepcoder": DataSet(
        description="problems of TACO, PrimeIntellect and others, with tests, for RL",
        licence="MIT",
        origin="agentica-org/DeepCoder-Preview-Dataset@177913a7bd43791646ef6a43645caa3c871ab3db",
        splits={"train": ("primeintellect/train-*.parquet", "taco/train-*.parquet")},
        for_evaluation=(),
        language="python",
    ),
    "code_contests": DataSet(
        description="contest problems of five sites, with many tests",
        licence="CC-BY-4.0",
        origin="deepmind/code_contests@802411c3010cb00d1b05bad57ca77365a3c699d6",
        splits={name: (f"data/{name}-*.parquet",) for name in ("train", "valid", "test")},
        convert_row=_drop_if_has_image,
        for_evaluation=("valid", "test"),
    ),
    "apps": DataSet(
        description="Python problems from interviews to contests",
        licence="MIT",
        origin="codeparrot/apps@21e74ddf8de1a21436da12e3e653065c5213e9d1",
        splits={"train": ("train.jsonl",), "test": ("test.jsonl",)},
        language="python",
        has_answers=True,
    ),
    "taco": DataSet(
        description="Python problems of contests, sorted by algorithm",
        licence="Apache-2.0",
        origin="BAAI/TACO@d593ed0a2becbbc952230bb89be09189bf1056dc",
        splits={"train": ("ALL/train-*.parquet",), "test": ("ALL/test-*.parquet",)},
        language="python",
        has_answers=True,
    ),
    "multipl_e": DataSet(
        description="HumanEval in other languages; a split for each",
        licence="MIT",
        origin="nuprl/MultiPL-E@28441b6024e71d4a1c1c0f6bf171c935cd5a43f2",
        splits={name: (f"humaneval-{name}/test-*.parquet",) for name in _MULTIPL_E},
        for_evaluation=_MULTIPL_E,
    ),
    "geoquery": DataSet(
        description="people's questions to one SQLite database",
        licence="unclear: the set names none",
        origin="",
        splits=dict.fromkeys(geoquery.SPLITS, ()),
        read_split=geoquery.read_split,
        for_evaluation=("dev", "test"),
        language="sql",
        has_answers=True,
    ),
    "structuredregex": DataSet(
        description="people's descriptions of regular expressions",
        licence="MIT",
        origin="",
        splits=dict.fromkeys(structured_regex.FILES, ()),
        read_split=structured_regex.read_split,
        for_evaluation=("dev", "test"),
        language="python",
        has_answers=True,
    ),
    "repairs": DataSet(
        description="students' C programs with one line that does not compile (TRACER)",
        licence="Apache-2.0",
        origin="",
        splits=dict.fromkeys(repairs.SPLITS, ()),
        read_split=repairs.read_split,
        sft_rows=DataSet(
            description="the students' fixes",
            licence="Apache-2.0",
            origin="",
            splits={"train": ()},
            read_split=repairs.read_with_fixes,
        ),
        for_evaluation=("dev", "test"),
        language="c",
        withholds_answers=True,
    ),
    "textvqa": DataSet(
        description="questions on texts in photographs",
        licence="CC-BY-4.0",
        origin="lmms-lab-encoder/textvqa@9c0699cd19768ac5ab97568f6b3cbac4c0062884",
        splits={name: (f"data/{name}-*.parquet",) for name in ("train", "validation")},
        convert_row=image_sets.text_vqa,
        for_evaluation=("validation",),
        has_images=True,
        splits_without_answers=("test",),
    ),
    "docvqa": DataSet(
        description="questions on scanned documents",
        licence="unclear: the set names none",
        origin="HuggingFaceM4/DocumentVQA@a44195f8f989c10d06ab4ccc98ffe9cdb6d928e4",
        splits={name: (f"data/{name}-*.parquet",) for name in ("train", "validation")},
        convert_row=image_sets.doc_vqa,
        for_evaluation=("validation",),
        has_images=True,
        splits_without_answers=("test",),
    ),
    "chartqa": DataSet(
        description="questions on charts",
        licence="GPL-3.0",
        origin="HuggingFaceM4/ChartQA@b605b6e08b57faf4359aeb2fe6a3ca595f99b6c5",
        splits={name: (f"data/{name}-*.parquet",) for name in ("train", "val", "test")},
        convert_row=image_sets.chart_qa,
        has_images=True,
    ),
    "realworldqa": DataSet(
        description="questions on photographs, many taken from cars",
        licence="CC-BY-ND-4.0",
        origin="xai-org/RealworldQA@17e7f75e092e47169732462ea3cdfebe911105dd",
        splits={"test": ("data/test-*.parquet",)},
        convert_row=image_sets.real_world_qa,
        has_images=True,
    ),
    "mathvista": DataSet(
        description="mathematics in figures, charts and photographs",
        licence="CC-BY-SA-4.0",
        origin="AI4Math/MathVista@2b6ad69445fbb5695c9b165475e8decdbeb97747",
        splits={"testmini": ("data/testmini-*.parquet",)},
        convert_row=image_sets.math_vista,
        for_evaluation=("testmini",),
        has_images=True,
        splits_without_answers=("test",),
    ),
}


def offer_sets(languages: Collection[str]) -> str:
    """Return advice on the public training sets in these languages, with the command to type."""
    names = [name for name, data in SETS.items() if data.language in languages and "train" in data.splits]
    if not names:
        return "Public sets have tasks in other languages: haloforge data prepare --list"
    easiest = "mbpp" if "mbpp" in names else names[0]
    return (
        f"Public sets have tasks in this language ({', '.join(names)}): haloforge data prepare --dataset {easiest} "
        f"--format prompts --limit 1000 && haloforge improve data/{easiest}.jsonl --hours 8"
    )

"""Words the request for a batch of tasks, and splits its reply. Code stands in fences, and so needs no escaping."""

from __future__ import annotations

import hashlib
import random
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from haloforge.data.docs.names import PublicName, count_mentions
from haloforge.data.docs.reading import Section
from haloforge.data.generating.from_docs.wishes import Batch, RequestSize, Wish
from haloforge.data.likeness import jaccard_similarity, list_ngrams
from haloforge.judge.api.answers import remove_thoughts

SYSTEM = "You write short programming tasks with solutions and tests, from which a small model will learn."
SKIP = "SKIP"
_TASK_HEADING = re.compile(r"^#{1,4}[ \t]*\**Task\b[ \t]*(\d{0,4})\b.*$", re.I | re.M)
_SETTINGS = (
    "a shop", "a calendar", "sensors", "a school", "travel", "server logs", "a game", "banking", "a clinic", "music",
    "a warehouse", "sports", "weather", "a blog", "a build system", "maps", "staff", "video", "a farm", "a laboratory",
    "support tickets", "recipes", "a network", "books", "none", "none", "none", "none", "none", "none",
)  # fmt: skip
_WORDINGS = (
    "a plain instruction",
    "a plain instruction",
    "a question",
    "one terse line",
    "a need, in the first person",
    "a sentence of background, then the request",
    "an instruction with one example of input and result",
)
_RULES = """\
Rules:
- A task names the goal, never the calls that reach it. Its text has no function, method, attribute, option or \
operator of {name}, not even in an example: the learner must know these.
- A task is read alone, without the docs. It names {name}, and says all that its tests depend on. It has one to three \
sentences, as a user would write them.
- The solution is short and idiomatic, without comments. Beside the basics, it uses only what is shown above.
- Each task needs another solution than the others, and not one of the docs' examples. Prefer what users often need.
- The tests accept every right solution, and no wrong one. They are also run on solutions with one number, comparison \
or operator changed, so include the boundary values.
- [hidden] stands for a password or key in the docs. Make up a value if you need one.
- If no test can check the feature, write only {skip} under that task's heading."""
_LIBRARY_RULES = """\
- A task asks for one Python function. It gives the function's name and parameters, what they are, and what is returned.
- The solution has its imports and the function, mostly of one to five lines. It must do its work with {name}: \
a task that is as easy without it is of no use.
- The tests have their imports, and three to five plain `assert` lines that call the function with different \
arguments and expect different results. They may pass and compare objects of {name}. \
They use no files, network or clock."""
_LIBRARY_FORM = """\
Answer in exactly this form, for each task:

### Task 1
The task's text, with `function_name(parameters)`.

### Solution
```python
the imports and the function
```

### Tests
```python
the imports and the assert lines
```"""
_LIBRARY_EXAMPLE = """\
This example is about another library. Answer in the same form:

### Task 1
Using fractions, write `share(part, whole)`, which takes two whole numbers and returns their exact ratio.

### Solution
```python
import fractions

def share(part, whole):
    return fractions.Fraction(part, whole)
```

### Tests
```python
assert str(share(2, 4)) == "1/2"
assert str(share(3, 9)) == "1/3"
assert share(5, 5) == 1
```"""
"""A small teacher copies a form's placeholders word for word, so it gets an example."""
_LANGUAGE_RULES = """\
- A task asks for one program in {name}. It says the form of the input and of the output.
- The program is run as `{command}`, without further options or files. It gets the input on standard input.
- The tests are three to five cases with different outputs. Each output is exactly what that command prints, with \
its spacing and quotes. A program that repeats its input must fail."""
_LANGUAGE_FORM = """\
Answer in exactly this form, for each task:

### Task 1
The task's text.

### Solution
```{name}
only the program, without the command that runs it
```

### Tests
```
INPUT:
the first input
OUTPUT:
what the program prints
INPUT:
the second input
OUTPUT:
what the program prints
```"""


@dataclass(frozen=True, slots=True)
class Subject:
    """What the tasks are about."""

    name: str
    """The library's import name, or the language's name."""
    sections: Sequence[Section]
    """The sections that may teach something."""
    names: Sequence[PublicName] = ()
    command: str = ""
    """How a program of the language is run; "" for a library."""

    @property
    def is_library(self) -> bool:
        return not self.command


@dataclass(frozen=True, slots=True)
class Question:
    text: str
    wishes: tuple[Wish, ...]

    @property
    def id(self) -> str:
        return hashlib.sha256(self.text.encode()).hexdigest()[:12]

    @property
    def wish_ids(self) -> list[str]:
        return [f"{self.id}-{number}" for number in range(1, len(self.wishes) + 1)]


class QuestionWriter:
    def __init__(self, subject: Subject, size: RequestSize) -> None:
        self._subject = subject
        self._size = size
        self._positions = {section: position for position, section in enumerate(subject.sections)}
        self._words = {section: list_ngrams(section.text, 1) for section in subject.sections}

    def write(self, batch: Batch) -> Question:
        subject = self._subject
        sections = self._choose_sections(batch)
        about = f"the Python library {subject.name}" if subject.is_library else f"the language {subject.name}"
        paragraphs = [f"These are parts of the docs of {about}."]
        paragraphs += [f'<section title="{section.title}">\n{section.text}\n</section>' for section in sections]
        if names := self._choose_names(batch):
            paragraphs.append("\n".join([f"Public names of {subject.name}:", *map(str, names)]))

        rng = random.Random(repr([batch.pass_number, *map(_describe_wish, batch.wishes)]))
        wishes = [
            f"{number}. {_describe_wish(wish)} Setting: {rng.choice(_SETTINGS)}. Wording: {rng.choice(_WORDINGS)}."
            for number, wish in enumerate(batch.wishes, 1)
        ]
        advice = f"{_describe_pass(batch)} Ignore a setting that does not fit."
        if self._size.is_for_small_teacher:  # it follows best what it has read last
            request = f"Now write one new task about {subject.name}, with its solution and tests. {advice}"
            paragraphs += [self._write_rules(), "\n".join([request, *wishes])]
        else:
            paragraphs += ["\n".join([f"Write these {len(wishes)} tasks. {advice}", *wishes]), self._write_rules()]
        return Question("\n\n".join(paragraphs), batch.wishes)

    def _write_rules(self) -> str:
        subject = self._subject
        if subject.is_library:
            rules = _LIBRARY_RULES
            form = _LIBRARY_EXAMPLE if self._size.is_for_small_teacher else _LIBRARY_FORM
        else:
            rules = _LANGUAGE_RULES
            form = _LANGUAGE_FORM
        return f"{_RULES}\n{rules}\n\n{form}".format(name=subject.name, command=subject.command, skip=SKIP)

    def _choose_sections(self, batch: Batch) -> list[Section]:
        """Choose the batch's own sections, then the docs' beginning as an overview, then the most similar sections."""
        own = list(dict.fromkeys(section for wish in batch.wishes for section in wish.sections))
        overview = _take_fitting(self._subject.sections[:3], self._size.characters // 4)

        described = [*(section.text for section in own), *(str(wish.name) for wish in batch.wishes if wish.name)]
        words = list_ngrams(" ".join(described), 1)
        similar = sorted(self._words, key=lambda section: -jaccard_similarity(words, self._words[section]))

        others = [section for section in dict.fromkeys([*overview, *similar[: len(own) + 3]]) if section not in own]
        room = self._size.characters - sum(len(section.text) for section in own)
        return sorted([*own, *_take_fitting(others, room)], key=self._positions.__getitem__)

    def _choose_names(self, batch: Batch) -> list[PublicName]:
        """Choose the wished names and their classes, then the names that the batch's sections mention."""
        wished = [wish.name for wish in batch.wishes if wish.name]
        owners = {name.path.rpartition(".")[0] for name in wished}
        text = "\n".join({section.text for wish in batch.wishes for section in wish.sections})
        classes = [name for name in self._subject.names if name.path in owners]
        mentioned = [name for name in self._subject.names if count_mentions(name.word, text)]

        others = [name for name in dict.fromkeys([*classes, *mentioned]) if name not in wished]
        room = self._size.characters // 4 - sum(len(str(name)) for name in wished)
        return sorted([*wished, *_take_fitting(others, room)], key=lambda name: name.path)


def _take_fitting[Item](items: Iterable[Item], room: int) -> list[Item]:
    taken = []
    for item in items:
        length = len(item.text if isinstance(item, Section) else str(item))
        if length <= room:
            taken.append(item)
            room -= length
    return taken


def _describe_pass(batch: Batch) -> str:
    if any(wish.partner for wish in batch.wishes):
        return "If no user would combine the two features, combine the first with a more common one."
    if batch.pass_number % 4 == 2:
        return "Each is about an option, a variant or an edge case of its feature."
    return "Each is about a common use of its feature."


def _describe_wish(wish: Wish) -> str:
    feature = wish.name.path if wish.name else f'a feature of "{wish.sections[0].title}"'
    if wish.passage:
        feature += f" (at or near «{wish.passage}»)"
    if wish.partner:
        feature += f', together with a feature of "{wish.partner.title}"'
    return f"The solution uses {feature}."


def is_skip(text: str) -> bool:
    return bool(re.match(rf"\W*{SKIP}\b", text))


def split_reply(reply: str, count: int) -> dict[int, str]:
    """Return the text after each task's heading, by the index of its wish. Tasks beyond `count` are left out."""
    reply = remove_thoughts(reply).replace("\r\n", "\n")
    _, *pieces = _TASK_HEADING.split(reply)
    if not pieces and is_skip(reply):
        return dict.fromkeys(range(count), SKIP)
    if count == 1:  # a small teacher may leave out the heading, or count on from the example
        return {0: (pieces[1] if pieces else reply).strip()}

    texts = {}
    index = -1
    for number, text in zip(pieces[::2], pieces[1::2], strict=True):
        index = max(index + 1, int(number or 0) - 1)  # small teachers repeat a number, or give none
        if index < count:
            texts[index] = text.strip()
    return texts

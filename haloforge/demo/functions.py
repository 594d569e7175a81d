"""Small Python tasks for pretrained models: `builtin:functions/train.jsonl`, `heldout.jsonl` and `replay.jsonl`.

Similar task kinds form a family, and each family is either trained on or held out as a whole, so no held-out task has a
near-duplicate in training. Expected results are computed with the kind's own solution.
The tasks of the demo's tiny model are in kinds.py.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from string import Template
from typing import Any, NamedTuple

from haloforge.core.files import format_json_line, write_shared_folder
from haloforge.core.records import Task
from haloforge.engine.seeds import derive_seed
from haloforge.judge.tasks.prompts import format_prompt_row

FUNCTIONS_PREFIX = "builtin:functions/"
FUNCTION_FILES = TRAIN_FILE, HELD_OUT_FILE, REPLAY_FILE = "train.jsonl", "heldout.jsonl", "replay.jsonl"
CASES_PER_TASK = 5
PROMPT_FORMS = (
    "Write a Python function $head that returns $what.",
    "Define $head in Python. It returns $what.",
    "I need a Python function $head. It should return $what.",
    'Complete this Python function:\n\n```python\ndef $head:\n    """Return $what."""\n```',
)
"""Each kind has one task per prompt form, each with its own values for the kind's numbers and letters."""


class Kind(NamedTuple):
    """A task template. `$A` and `$B` are numbers and `$C` and `$D` letters that vary from task to task."""

    family: str
    head: str
    """The signature. An argument's name decides which values it gets (ARGUMENT_DRAWS)."""
    what: str
    """What the function returns, in words."""
    answer: str
    """What the function returns, as an expression."""


TRAINED_KINDS = (
    Kind("parity", "is_even(n)", "whether n is even", "n % 2 == 0"),
    Kind("parity", "is_odd(n)", "whether n is odd", "n % 2 == 1"),
    Kind("parity", "divisible_by_$A(n)", "whether n can be divided by $A without a remainder", "n % $A == 0"),
    Kind("times", "times_$A(n)", "n times $A", "n * $A"),
    Kind("times", "double(n)", "twice the number n", "2 * n"),
    Kind("plus", "add_$A(n)", "n plus $A", "n + $A"),
    Kind("plus", "subtract_$A(n)", "n minus $A", "n - $A"),
    Kind("powers", "square(n)", "the square of n", "n * n"),
    Kind("powers", "cube(n)", "n to the power of 3", "n ** 3"),
    Kind("two numbers", "add(a, b)", "the sum of a and b", "a + b"),
    Kind("two numbers", "subtract(a, b)", "a minus b", "a - b"),
    Kind("two numbers", "multiply(a, b)", "the product of a and b", "a * b"),
    Kind("extremes", "larger(a, b)", "the larger one of a and b", "max(a, b)"),
    Kind("extremes", "smaller(a, b)", "the smaller one of a and b", "min(a, b)"),
    Kind("extremes", "largest(numbers)", "the largest number in the list numbers", "max(numbers)"),
    Kind("extremes", "smallest(numbers)", "the smallest number in the list numbers", "min(numbers)"),
    Kind("totals", "total(numbers)", "the sum of the list numbers", "sum(numbers)"),
    Kind("totals", "sum_to(n)", "the sum of the whole numbers from 1 to n", "n * (n + 1) // 2"),
    Kind("counts", "count_above(numbers)", "how many numbers in the list are greater than $A",
         "sum(x > $A for x in numbers)"),
    Kind("counts", "count_below(numbers)", "how many numbers in the list are less than $A",
         "sum(x < $A for x in numbers)"),
    Kind("counts", "count_$A(numbers)", "how often $A occurs in the list numbers", "numbers.count($A)"),
    Kind("filters", "above_$A(numbers)", "a list of those numbers that are greater than $A",
         "[x for x in numbers if x > $A]"),
    Kind("filters", "even_ones(numbers)", "a list of the even numbers in the list numbers",
         "[x for x in numbers if x % 2 == 0]"),
    Kind("filters", "without_$A(numbers)", "the list numbers without every $A", "[x for x in numbers if x != $A]"),
    Kind("maps", "add_$A_to_all(numbers)", "a list with $A added to each of the numbers", "[x + $A for x in numbers]"),
    Kind("maps", "double_all(numbers)", "a list of the numbers, each of them doubled", "[2 * x for x in numbers]"),
    Kind("maps", "squares(numbers)", "a list of the squares of the numbers", "[x * x for x in numbers]"),
    Kind("slices", "first(numbers)", "the first element of the list numbers", "numbers[0]"),
    Kind("slices", "last(numbers)", "the last element of the list numbers", "numbers[-1]"),
    Kind("slices", "first_$A(text)", "the first $A characters of text", "text[:$A]"),
    Kind("slices", "last_$A(text)", "the last $A characters of text", "text[-$A:]"),
    Kind("reversal", "reverse(text)", "the text backwards", "text[::-1]"),
    Kind("reversal", "reverse_list(numbers)", "the list numbers in reverse order", "numbers[::-1]"),
    Kind("case", "upper(text)", "the text in capital letters", "text.upper()"),
    Kind("case", "lower(name)", "the name in small letters", "name.lower()"),
    Kind("letters", "count_$C(text)", "how often the letter '$C' occurs in text", "text.count('$C')"),
    Kind("letters", "count_vowels(text)", "the number of vowels in text", "sum(c in 'aeiou' for c in text)"),
    Kind("letters", "count_spaces(text)", "the number of spaces in text", "text.count(' ')"),
    Kind("repetition", "repeat(word)", "the word $A times in a row, without spaces", "word * $A"),
    Kind("affixes", "starts_with_$C(word)", "whether word begins with the letter '$C'", "word.startswith('$C')"),
    Kind("affixes", "ends_with_$C(word)", "whether word ends with the letter '$C'", "word.endswith('$C')"),
    Kind("affixes", "contains_$C(word)", "whether word contains the letter '$C'", "'$C' in word"),
    Kind("order", "ascending(numbers)", "the numbers as a list, sorted from small to large", "sorted(numbers)"),
    Kind("order", "descending(numbers)", "the numbers as a list, sorted from large to small",
         "sorted(numbers, reverse=True)"),
    Kind("length", "length(text)", "the number of characters in text", "len(text)"),
    Kind("length", "size(numbers)", "the number of elements in the list numbers", "len(numbers)"),
    Kind("length", "longer_than_$A(word)", "whether word has more than $A characters", "len(word) > $A"),
    Kind("joining", "combine(word, other)", "word followed by other, without a space", "word + other"),
    Kind("joining", "append_$A(numbers)", "a new list: the numbers, and then $A", "numbers + [$A]"),
    Kind("units", "minutes_to_seconds(n)", "how many seconds n minutes have", "n * 60"),
    Kind("units", "days_to_hours(n)", "how many hours n days have", "n * 24"),
    Kind("units", "metres_to_centimetres(n)", "how many centimetres n metres are", "n * 100"),
    Kind("comparison", "is_equal(a, b)", "whether a and b are equal", "a == b"),
    Kind("comparison", "is_greater(a, b)", "whether a is greater than b", "a > b"),
    Kind("comparison", "at_least_$A(n)", "whether n is at least $A", "n >= $A"),
    Kind("ranges", "count_up(n)", "a list of the whole numbers from 1 to n", "list(range(1, n + 1))"),
    Kind("ranges", "count_down(n)", "a list of the whole numbers from n down to 1", "list(range(n, 0, -1))"),
    Kind("ranges", "multiples_of_$A(n)", "a list of the first n multiples of $A, beginning with $A",
         "[$A * i for i in range(1, n + 1)]"),
    Kind("remainders", "remainder(n)", "the remainder of n divided by $A", "n % $A"),
    Kind("remainders", "quotient(n)", "how many times $A fits into n as a whole", "n // $A"),
    Kind("quantifiers", "all_above(numbers)", "whether all numbers are greater than $A",
         "all(x > $A for x in numbers)"),
    Kind("quantifiers", "any_above(numbers)", "whether any of the numbers is greater than $A",
         "any(x > $A for x in numbers)"),
    Kind("greetings", "greet(name)", "the text 'Hello, ' followed by name", "'Hello, ' + name"),
)  # fmt: skip
HELD_OUT_KINDS = (
    Kind("distance", "distance(a, b)", "the absolute difference of a and b", "abs(a - b)"),
    Kind("distance", "distance_to_$A(n)", "how far n is from $A, as a number that is never negative", "abs(n - $A)"),
    Kind("digits", "digit_sum(n)", "the sum of the digits of n", "sum(int(d) for d in str(n))"),
    Kind("digits", "count_digits(n)", "how many digits the number n has", "len(str(n))"),
    Kind("mean", "average(numbers)", "the average of the list numbers", "sum(numbers) / len(numbers)"),
    Kind("mean", "midpoint(a, b)", "the number halfway between a and b", "(a + b) / 2"),
    Kind("palindromes", "is_palindrome(pattern)", "whether pattern reads the same forwards and backwards",
         "pattern == pattern[::-1]"),
    Kind("words", "count_words(text)", "the number of words in text", "len(text.split())"),
    Kind("words", "longest_length(text)", "the number of characters of the longest word in text",
         "max(map(len, text.split()))"),
    Kind("words", "last_word(text)", "the last word of text", "text.split()[-1]"),
    Kind("separators", "join_words(words)", "the words as one text, with a comma between them", "','.join(words)"),
    Kind("separators", "split_at_$C(text)", "a list of the parts of text between the letters '$C'", "text.split('$C')"),
    Kind("replacement", "replace_$C(text)", "the text with each letter '$C' replaced by '$D'",
         "text.replace('$C', '$D')"),
    Kind("replacement", "remove_spaces(text)", "the text without its spaces", "text.replace(' ', '')"),
    Kind("replacement", "remove_vowels(text)", "the text without its vowels",
         "''.join(c for c in text if c not in 'aeiou')"),
    Kind("distinct", "count_distinct(numbers)", "how many different numbers the list has", "len(set(numbers))"),
    Kind("distinct", "has_duplicates(numbers)", "whether any number is in the list more than once",
         "len(set(numbers)) < len(numbers)"),
    Kind("positions", "position(numbers, element)", "the index of element in the list numbers",
         "numbers.index(element)"),
    Kind("positions", "find_$C(text)", "the index of the first '$C' in text, or -1 if there is none",
         "text.find('$C')"),
    Kind("every second", "every_second(numbers)", "every second element of the list, beginning with the first",
         "numbers[::2]"),
    Kind("spread", "spread(numbers)", "the difference between the largest and the smallest number",
         "max(numbers) - min(numbers)"),
    Kind("sets", "common(numbers, others)", "a sorted list of the different numbers that are in both lists",
         "sorted(set(numbers) & set(others))"),
    Kind("geometry", "rectangle_area(a, b)", "the area of a rectangle with the sides a and b", "a * b"),
    Kind("geometry", "rectangle_perimeter(a, b)", "the perimeter of a rectangle with the sides a and b", "2 * (a + b)"),
    Kind("geometry", "triangle_area(a, b)", "the area of a triangle with base a and height b", "a * b / 2"),
    Kind("calendar", "is_leap_year(year)", "whether year is a leap year",
         "year % 4 == 0 and (year % 100 != 0 or year % 400 == 0)"),
    Kind("divisors", "gcd(a, b)", "the greatest common divisor of a and b", "__import__('math').gcd(a, b)"),
    Kind("divisors", "divisors(n)", "a list of all divisors of n, from small to large",
         "[d for d in range(1, n + 1) if n % d == 0]"),
    Kind("factorials", "factorial(n)", "the factorial of n", "__import__('math').factorial(n)"),
    Kind("limits", "clamp(n)", "n, but $A if n is less than $A, and $B if n is greater than $B", "min(max(n, $A), $B)"),
    Kind("limits", "in_range(n)", "whether n is between $A and $B, both included", "$A <= n <= $B"),
    Kind("running", "running_totals(numbers)", "a list of the running totals of the numbers",
         "[sum(numbers[: i + 1]) for i in range(len(numbers))]"),
    Kind("neighbours", "differences(numbers)", "a list of the differences between each number and the one before it",
         "[b - a for a, b in zip(numbers, numbers[1:])]"),
    Kind("elementwise", "add_lists(numbers, others)", "a list with the sums of the elements at the same index",
         "[a + b for a, b in zip(numbers, others)]"),
    Kind("temperature", "to_fahrenheit(n)", "n degrees Celsius in Fahrenheit", "n * 9 / 5 + 32"),
    Kind("percentages", "percent(n)", "$A percent of n", "n * $A / 100"),
    Kind("conversion", "to_text(n)", "the number n as a string", "str(n)"),
    Kind("conversion", "characters(word)", "a list of the characters of word", "list(word)"),
    Kind("lengths", "word_lengths(words)", "a list of the lengths of the words", "[len(w) for w in words]"),
    Kind("lengths", "short_words(words)", "a list of the words that have fewer than $A letters",
         "[w for w in words if len(w) < $A]"),
    Kind("initials", "initials(words)", "a text of the first letters of the words", "''.join(w[0] for w in words)"),
    Kind("primes", "is_prime(n)", "whether n is a prime number",
         "n > 1 and all(n % d for d in range(2, n))"),
)  # fmt: skip

REPLAY_KINDS = (
    ("shipping_cost(numbers)", "the cost of sending parcels of these weights: 3 for each that weighs at most $A, and 5 "
     "for each heavier one", "sum(3 if x <= $A else 5 for x in numbers)"),
    ("basket_price(numbers)", "the total of the prices, where the cheapest item is free and $A is added for delivery",
     "sum(numbers) - min(numbers) + $A"),
    ("jury_score(numbers)", "the sum of the marks after one highest and one lowest mark have been dropped",
     "sum(sorted(numbers)[1:-1])"),
    ("weekly_pay(n)", "the pay for n hours: 10 for each of the first $B hours, and 15 for each further hour",
     "10 * n + 5 * max(0, n - $B)"),
    ("ticket_price(n)", "the price for a visitor of age n: 0 below age $A, 4 below age $B, and otherwise 9",
     "0 if n < $A else 4 if n < $B else 9"),
    ("boxes_needed(a, b)", "how many boxes a apples and b pears need together, if a box holds $A fruits",
     "-(-(a + b) // $A)"),
    ("format_days(n)", "n days as whole weeks and remaining days, in the form '2w 3d'", "f'{n // 7}w {n % 7}d'"),
    ("fewest_coins(n)", "the smallest number of coins worth 10, 5 and 1 that add up to n",
     "n // 10 + n % 10 // 5 + n % 5"),
    ("count_rises(numbers)", "how many readings are higher than the reading before them",
     "sum(b > a for a, b in zip(numbers, numbers[1:]))"),
    ("largest_jump(numbers)", "the largest absolute difference between two neighbours in the list",
     "max(abs(b - a) for a, b in zip(numbers, numbers[1:]))"),
    ("count_peaks(numbers)", "how many inner elements are greater than both of their neighbours",
     "sum(a < b > c for a, b, c in zip(numbers, numbers[1:], numbers[2:]))"),
    ("best_window(numbers)", "the largest sum of three consecutive elements",
     "max(map(sum, zip(numbers, numbers[1:], numbers[2:])))"),
    ("above_average(numbers)", "a sorted list of the numbers that are greater than the average of the list",
     "sorted(x for x in numbers if x * len(numbers) > sum(numbers))"),
    ("shift_to_zero(numbers)", "a list in which the smallest number is subtracted from each, and the result doubled",
     "[2 * (x - min(numbers)) for x in numbers]"),
    ("small_first(numbers)", "one list of the numbers below $A followed by all others, each part in its old order",
     "sorted(numbers, key=lambda x: x >= $A)"),
    ("swap_ends(numbers)", "a copy of the list in which the first and the last element have changed places",
     "[numbers[-1], *numbers[1:-1], numbers[0]]"),
    ("rotate_left(numbers, n)", "the list rotated n places to the left, where n may exceed its length",
     "numbers[n % len(numbers):] + numbers[:n % len(numbers)]"),
    ("count_pairs(numbers)", "how many pairs of positions i < j hold numbers that differ by less than $A",
     "sum(abs(x - y) < $A for i, x in enumerate(numbers) for y in numbers[:i])"),
    ("over_budget(numbers)", "the first index at which the running total exceeds $B, or -1 if it never does",
     "next((i for i in range(len(numbers)) if sum(numbers[:i + 1]) > $B), -1)"),
    ("missing_seats(numbers)", "a sorted list of the integers from 1 to the list's maximum that are not in the list",
     "[x for x in range(1, max(numbers)) if x not in numbers]"),
    ("summarise(numbers)", "a dict with the keys 'low', 'high' and 'total' for the minimum, maximum and sum",
     "{'low': min(numbers), 'high': max(numbers), 'total': sum(numbers)}"),
    ("top_three(numbers, others)", "the three largest numbers of both lists together, from large to small",
     "sorted(numbers + others)[:-4:-1]"),
    ("group_by_initial(words)", "a dict from each first letter to the list of the words that begin with it",
     "{w[0]: [v for v in words if v[0] == w[0]] for w in words}"),
    ("pad_words(words)", "a list of the words, each padded with dots on the right to the length of the longest",
     "[w.ljust(max(map(len, words)), '.') for w in words]"),
    ("number_lines(words)", "a list of the words in alphabetical order, numbered in the form '1. apple'",
     "[f'{i}. {w}' for i, w in enumerate(sorted(words), 1)]"),
    ("camel_case(text)", "the words of text joined without spaces, all but the first with a capital first letter",
     "text[0] + text.title().replace(' ', '')[1:]"),
    ("censor(text)", "the text with each word that contains '$C' replaced by '***'",
     "' '.join('***' if '$C' in w else w for w in text.split())"),
    ("make_slug(text)", "the first three letters of each word of text, joined by hyphens",
     "'-'.join(w[:3] for w in text.split())"),
    ("length_table(text)", "a dict from each word length in text to the number of words of that length",
     "{len(w): sum(len(v) == len(w) for v in text.split()) for w in text.split()}"),
    ("word_score(word)", "the score of word: 5 points for each '$C', 3 for each '$D', and 1 for any other letter",
     "len(word) + 4 * word.count('$C') + 2 * word.count('$D')"),
)  # fmt: skip
"""The signature, description and answer of each replay task. None is from a benchmark.

Each needs several steps. Training on a project's fill-in-the-middle spans teaches a model to answer in one line and to
skip steps, and replaying one-step tasks would teach the same.
"""
_WORDS = (
    "apple", "banana", "cat", "dog", "egg", "fish", "garden", "house", "island", "juice", "kite", "lemon", "moon",
    "night", "ocean", "paper", "queen", "river", "stone", "tree", "umbrella", "violet", "water", "yellow", "zebra",
    "art", "sun", "tea", "level", "noon",
)  # fmt: skip
_LETTERS = "aeinorst"


def _draw_numbers(rng: random.Random) -> list[int]:
    return [rng.randint(1, 12) for _ in range(rng.randint(3, 7))]


ARGUMENT_DRAWS: dict[str, Callable[[random.Random], Any]] = {
    "n": lambda rng: rng.randint(1, 40),
    "a": lambda rng: rng.randint(1, 30),
    "b": lambda rng: rng.randint(1, 30),
    "year": lambda rng: rng.choice((1900, 2000, 2023, 2024, 2100, 1996, 2001)),
    "numbers": _draw_numbers,
    "others": _draw_numbers,
    "text": lambda rng: " ".join(rng.sample(_WORDS, rng.randint(2, 5))),
    "word": lambda rng: rng.choice(_WORDS),
    "other": lambda rng: rng.choice(_WORDS),
    "name": lambda rng: rng.choice(("Ada", "Bo", "Clara", "Dan", "Eve", "Finn")),
    "pattern": lambda rng: rng.choice(("level", "noon", "stone", "tree", "racecar", "abca")),
    "words": lambda rng: rng.sample(_WORDS, rng.randint(2, 5)),
}
"""Argument name → a function that samples its value. `element` is not listed: it is drawn from `numbers`."""


def make_tasks(held_out: bool) -> list[Task]:
    """Return the training tasks or the held-out tasks. The result is deterministic."""
    return _expand(HELD_OUT_KINDS if held_out else TRAINED_KINDS)


def make_replay_tasks() -> list[Task]:
    return _expand(Kind(head.partition("(")[0], head, what, answer) for head, what, answer in REPLAY_KINDS)


def _expand(kinds: Iterable[Kind]) -> list[Task]:
    tasks = []
    for kind in kinds:
        rng = random.Random(derive_seed(0, "functions", kind.head))
        tasks += [_task(kind, number, form, rng) for number, form in enumerate(PROMPT_FORMS)]
    return tasks


def _task(kind: Kind, number: int, form: str, rng: random.Random) -> Task:
    filled, cases = draw_cases(kind, rng, tries=20)
    name = filled.head.partition("(")[0]
    return Task(
        f"{kind.head.partition('(')[0].replace('$', '')}-{number}",
        Template(form).substitute(head=filled.head, what=filled.what),
        "python",
        tests="".join(
            f"assert {name}({', '.join(map(repr, arguments))}) == {result!r}\n" for arguments, result in cases
        ),
        tests_kind="python",
        entry_point=name,
        reference=f"def {filled.head}:\n    return {filled.answer}\n",
        metadata={"category": kind.family, "source": "haloforge functions"},
    )


def draw_cases(kind: Kind, rng: random.Random, tries: int) -> tuple[Kind, list[tuple[list[Any], Any]]]:
    """Fill the kind's template with random numbers and letters. Return it with test cases of (arguments, result).

    The results must not all be equal, or a constant would pass. After `tries` failed draws, the template is refilled.
    """
    while True:
        a = rng.randint(2, 9)
        c, d = rng.sample(_LETTERS, 2)
        values = {"A": a, "B": a + rng.randint(5, 20), "C": c, "D": d}
        filled = Kind(*(Template(text.replace("$A_", "${A}_")).substitute(values) for text in kind))

        cases: dict[str, tuple[list[Any], Any]] = {}
        for _ in range(tries):
            arguments: dict[str, Any] = {}
            for name in list_arguments(kind.head):
                arguments[name] = rng.choice(arguments["numbers"]) if name == "element" else ARGUMENT_DRAWS[name](rng)
            # Safe: the expression comes from the tables above.
            cases[repr(arguments)] = [*arguments.values()], eval(filled.answer, {**arguments})
            if len(cases) >= CASES_PER_TASK and len({repr(result) for _, result in cases.values()}) > 1:
                return filled, list(cases.values())


def list_arguments(head: str) -> list[str]:
    return head.partition("(")[2].rstrip(")").split(", ")


def find_builtin_file(name: str, home: Path) -> Path:
    """Return the path for `builtin:functions/…`, writing the files on first use. An unknown name's path is missing."""
    basename = name.removeprefix(FUNCTIONS_PREFIX)
    if basename == REPLAY_FILE:  # a separate folder, so that the digest in the other files' path is unchanged
        sets = {REPLAY_FILE: make_replay_tasks()}
    else:
        sets = {TRAIN_FILE: make_tasks(held_out=False), HELD_OUT_FILE: make_tasks(held_out=True)}
    return (
        write_builtin_files("functions", {file: format_tasks(tasks) for file, tasks in sets.items()}, home) / basename
    )


def format_tasks(tasks: Iterable[Task]) -> str:
    return "".join(format_json_line(format_prompt_row(task)) for task in tasks)


def write_builtin_files(kind: str, files: Mapping[str, str], home: Path) -> Path:
    """Write these files on first use, and return their folder."""
    folder = home / "practice" / f"{kind}-{derive_seed(0, *files.values()):x}"
    write_shared_folder(folder, {name: text.encode() for name, text in files.items()})
    return folder

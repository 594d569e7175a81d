"""`vision`: checks the final answer to a question about an image, and the claims and calculations that lead to it.

Only the final answer earns the reward. Claims about the image and calculations can only lose it, so that imitating
the style of a right answer earns nothing.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Sequence
from typing import Any

from haloforge.core import records as r
from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.escapes import quote_text
from haloforge.core.records import Answer, Solution, Task, VerifyResult
from haloforge.judge.answers.final_answer import find_final_answer, remove_markup
from haloforge.judge.answers.options import complete_answers
from haloforge.judge.answers.turns import remove_thoughts
from haloforge.judge.kinds.answer.vision import reading
from haloforge.judge.kinds.answer.vision.arithmetic import Step, find_steps
from haloforge.judge.kinds.answer.vision.perception import TextIndex, find_quoted_texts, find_underived_numbers
from haloforge.judge.kinds.answer.vision.reading import Detector
from haloforge.judge.kinds.answer.vision.scores import MIN_PEOPLE, PASSING_SCORE, score_answer
from haloforge.judge.verifiers.base import Verifier, format_reasons, make_printable

log = logging.getLogger("haloforge")

PASSED = "passed"
FAILED = "failed"
NOT_CHECKED = "not checked"
"""A stage's result if there is nothing to check, or nothing to check against."""
_MAX_QUOTED_CHARACTERS = 80
"""How many characters of an answer are quoted in `details`."""


class VisionVerifier(Verifier):
    """Reward 1.0 for a right answer whose claims and sums hold, else 0.0.

    `metadata` has the `answer` that was compared, its `score` by the task's metric, and what each of the `stages`
    output, perception and reasoning found. Nothing is run, so the arguments about sandboxes and limits have no effect.
    """

    name = "vision"

    def __init__(self, *args: Any, detector: str | None = None, **others: Any) -> None:
        """
        Args:
            detector: a model that finds objects in images: a folder or hub id that transformers loads. Without one,
                the objects that answers name are not checked.
        """
        super().__init__(*args, **others)
        self._detector = Detector(detector) if detector else None

    @property
    def level(self) -> str:
        return ""

    def cleanup(self) -> None:
        pass

    def check(self, prompts: Sequence[Task]) -> None:
        """See Verifier.check. Warns of tasks that no answer can solve, and where perception is not checked."""
        refusals = {}
        for task in prompts:
            if reason := _explain_refusal(task.solution):
                refusals[task.id] = reason
        if refusals:
            raise BadInput(f"verifier vision cannot judge {format_reasons(refusals)}")

        solutions = {task.id: task.solution for task in prompts if task.solution}
        unsolvable = {name: "no answer can pass" for name, solution in solutions.items() if not _is_solvable(solution)}
        if unsolvable:
            log.warning(
                "by their metric, not even their own answers are right for %s (people disagree, or the text looks like "
                "a derivation)",
                format_reasons(unsolvable),
            )

        without_texts = sum(solution.shows is None for solution in solutions.values())
        if without_texts and not reading.find_reader():
            log.warning(
                "%d of %d tasks do not say which texts are in their images, so what answers claim to read there is "
                "not checked; give the rows picture_texts, or pip install 'haloforge[vision]'",
                without_texts,
                len(prompts),
            )

    def fingerprint(self) -> dict[str, Any] | None:
        if not type(self).__module__.startswith("haloforge."):
            return None
        fingerprint: dict[str, Any] = {"reader": reading.find_reader()}
        if self._detector:
            fingerprint["detector"] = self._detector.identity
        return fingerprint

    def judge(self, answer: Answer) -> VerifyResult:
        start = time.thread_time()
        solution = answer.task.solution
        if solution is None:
            details = "the task has no right answer to compare with"
            return VerifyResult(success=False, reward=None, details=details, status=r.UNKNOWN)

        reply = answer.text if answer.as_it_stands else remove_thoughts(answer.text)
        failures: dict[str, str] = {}  # by stage

        # Output: is the final answer right?
        final = read_answer(answer.text, answer.as_it_stands)
        accepted = [remove_markup(text) for text in solution.answers]
        if solution.metric == "exact":
            accepted = complete_answers(accepted, answer.task.text)
        score = score_answer(solution.metric, final, accepted)
        is_right = score >= PASSING_SCORE
        if not is_right:
            expected_text = " or ".join(_quote(text) for text in dict.fromkeys(solution.answers[:3]))
            failures["output"] = f"the answer is {_quote(final)}; right is {expected_text}"

        # Reasoning: does each written calculation hold?
        steps = find_steps(reply)
        wrong_steps = [step for step in steps if not step.holds]
        if wrong_steps:
            failures["reasoning"] = f"{make_printable(wrong_steps[0].text, _MAX_QUOTED_CHARACTERS)} is wrong"

        # Perception: does the image show what the answer claims? OCR and the detector are slow, so they run only for
        # an answer that could still pass.
        right = final if is_right else None
        missing = self._find_missing_texts(reply, steps, answer.task, right, use_ocr=not failures)
        if not failures:
            missing_objects = self._find_missing_objects(reply, final, answer.task)
            if missing_objects is not None:
                missing = (missing or []) + missing_objects
        if missing:
            claims = ", ".join(_quote(claim) for claim in missing[:3])
            failures["perception"] = f"the answer claims to see {claims}, which the image does not show"

        checked = {"output": True, "perception": missing is not None, "reasoning": bool(steps)}
        stages = {name: PASSED if is_checked else NOT_CHECKED for name, is_checked in checked.items()}
        stages |= dict.fromkeys(failures, FAILED)
        details = "; ".join(f"{name}: {failures[name]}" for name in stages if name in failures)
        return VerifyResult(
            success=not failures,
            reward=0.0 if failures else 1.0,
            details=details or "right",
            metadata={"answer": make_printable(final), "score": round(score, 4), "stages": stages},
            status=r.TESTS_FAILED if failures else r.PASSED,
            passed=sum(stage == PASSED for stage in stages.values()),
            total=sum(checked.values()),
            cpu_s=time.thread_time() - start,
            trust="output",
            code=" ".join(reply.casefold().split()),
        )

    def _find_missing_objects(self, reply: str, final: str, task: Task) -> list[str] | None:
        """Return the objects that an answer names and the detector does not find; None where nothing can be checked."""
        if self._detector is None:
            return None

        already_named = self._detector.find_named_objects(f"{task.text} {final}")
        claimed = self._detector.find_named_objects(reply) - already_named
        if not claimed:
            return None

        detected = {name for image in task.images for name in self._detector.detect_objects(image)}
        return sorted(claimed - detected)

    def _find_missing_texts(
        self, reply: str, steps: Sequence[Step], task: Task, right: str | None, use_ocr: bool
    ) -> list[str] | None:
        """Return what an answer claims to read and the image does not show; None where nothing can be checked.

        Args:
            right: the final answer, if it is correct. It may be quoted without being in the image.
            use_ocr: read the images if the task does not list their texts.
        """
        question = TextIndex([task.text])
        numbers = [number for number in find_underived_numbers(steps) if not question.has_number(number)]
        texts = [text for text in find_quoted_texts(reply) if not question.has(text)]
        if not numbers and not texts:
            return None

        image_texts = task.solution.shows if task.solution else None
        if image_texts is None and use_ocr:
            image_texts = _read_images(task)
        if image_texts is None:
            return None

        image = TextIndex(image_texts, digits=True)
        unseen_texts = [text for text in texts if not image.has(text)]
        missing = [number for number in numbers if not image.has_number(number)]
        missing += [text for text in unseen_texts if remove_markup(text) != right]

        # An answer that only quotes its own result has claimed nothing about the image.
        has_claims = missing or numbers or len(texts) > len(unseen_texts)
        return missing if has_claims else None


def _quote(text: str) -> str:
    return quote_text(make_printable(text, _MAX_QUOTED_CHARACTERS))


def read_answer(text: str, as_it_stands: bool = False) -> str:
    """Return the final answer. If that is a calculation (`4+7=11`), return what follows the last `=`."""
    final = find_final_answer(text, as_it_stands).text
    is_derivation = "=" in final and find_steps(final)
    if not is_derivation:
        return final
    result = final.rpartition("=")[2]
    return remove_markup(result.rstrip(" .*$`)\\]"))


def _read_images(task: Task) -> tuple[str, ...] | None:
    """Return the OCR texts of the task's images, or None if OCR is not installed or finds no text."""
    if not reading.find_reader():
        return None

    texts: list[str] = []
    try:
        for image in task.images:
            texts += reading.read_texts(image)
    except BadInput as e:  # not the answer's fault
        raise MissingTool(str(e)) from e
    return tuple(texts) or None


def _explain_refusal(solution: Solution | None) -> str:
    """Return why answers cannot be compared with this solution, or ""."""
    if solution is None:
        return "it has no right answer; give its row `answer`"
    if solution.metric == r.MATH:
        return "it has no image; use verifier auto or math"
    if solution.metric == "textvqa" and len(solution.answers) < MIN_PEOPLE:
        return (
            f"metric textvqa compares with what ten people answered, and the row has {len(solution.answers)}; "
            "use metric exact"
        )
    return ""


def _is_solvable(solution: Solution) -> bool:
    """Return whether one of the solution's own answers passes."""
    accepted = [remove_markup(text) for text in solution.answers]
    finals = (read_answer(text, as_it_stands=True) for text in solution.answers)
    return any(score_answer(solution.metric, final, accepted) >= PASSING_SCORE for final in finals)

"""`sql`: an answer passes if it gives the expected rows, on the database and on changed copies of it."""

from __future__ import annotations

import json
import sqlite3
import time
import weakref
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from functools import lru_cache, partial
from pathlib import Path
from typing import Any

from haloforge.core import records as r
from haloforge.core.errors import BadInput
from haloforge.core.records import Answer, Task, VerifyResult
from haloforge.judge.kinds import get_subject
from haloforge.judge.kinds.sql import databases, text
from haloforge.judge.kinds.sql.comparing import SPIDER, Expected, Rule, asks_for_order, find_rule, is_empty
from haloforge.judge.kinds.sql.copies import RENAMED, SAMPLE, THINNED
from haloforge.judge.kinds.sql.extract import extract_query
from haloforge.judge.kinds.sql.running import Job, QueryResult, RawRun, call_queries, parse_rows, parse_run, run_queries
from haloforge.judge.sandbox import MIB, WALL_LIMIT, Limits, Sandbox
from haloforge.judge.verifiers import rewards
from haloforge.judge.verifiers.base import IdleSandboxes, format_reasons, make_printable
from haloforge.judge.verifiers.limits import compute_wall_limit_s
from haloforge.judge.verifiers.references import ReferenceVerifier

REMEMBERED_TASKS = 4096
MAX_RESULT_BYTES = 64 * MIB
SCANNED_BYTES_PER_S = 50 * MIB
"""Every answer gets time to scan the whole database at this rate, as it may miss an index that the reference uses."""


@dataclass(frozen=True, slots=True)
class _Checks:
    """What an answer must give to agree with one reference."""

    rule: Rule
    expected: dict[Path, Expected] = field(default_factory=dict)
    """The expected result on each database: first the original, then the copies on which the task makes sense."""
    reference_s: float | None = None
    fault: str = ""
    """Why no answer can be judged against this reference, or ""."""
    must_read: bool = False
    """Whether a query that reads no table is refused, since the copies might not tell it from the reference."""

    def expects_nothing(self) -> bool:
        return all(is_empty(expected.rows) for expected in self.expected.values())


class SqlVerifier(ReferenceVerifier):
    """Reward 1.0 for the expected rows, else 0.0.

    In a verdict's metadata, `right_on_database` leaves the copies out of account, and `lenient` forgives presentation.
    """

    name = "sql"

    def __init__(self, max_workers: int = 8, *, copies: bool = True, **common: Any) -> None:
        """Create the verifier.

        Args:
            copies: false compares results on the database alone, which is plain execution accuracy.
            common: see ReferenceVerifier.
        """
        super().__init__(max_workers, **common)
        self.copies = copies
        self._remember_checks = lru_cache(REMEMBERED_TASKS)(self._make_checks)
        self._idle = IdleSandboxes()
        """Each query runs in its own process, so a sandbox is reused if its last run left no trace."""
        weakref.finalize(self, self._idle.close)

    def check(self, prompts: Sequence[Task]) -> None:
        lacking = {prompt.id: 'has no "database"' for prompt in prompts if not prompt.database}
        if lacking:
            raise BadInput(f"SQL is judged by its rows, which is not possible for {format_reasons(lacking)}")

    def fingerprint(self) -> dict[str, Any] | None:
        return {"level": self.level, "sqlite": sqlite3.sqlite_version} if type(self) is SqlVerifier else None

    def find_unusable(self, prompts: Sequence[Task]) -> dict[str, str]:
        """Return id → reason of the SQL tasks that teach nothing: their reference fails, or an empty result passes."""

        def explain(task: Task) -> str:
            usable = self._list_checks(task)
            if usable[0].fault:
                return usable[0].fault
            if any(checks.expects_nothing() for checks in usable):
                return "any query that finds nothing would pass"
            return ""

        tasks = [prompt for prompt in prompts if prompt.database]
        with ThreadPoolExecutor(self.max_workers) as pool:
            reasons = list(pool.map(explain, tasks))
        self._idle.close()
        return {task.id: why for task, why in zip(tasks, reasons, strict=True) if why}

    def cleanup(self) -> None:
        self._idle.close()
        super().cleanup()

    def judge(self, answer: Answer) -> VerifyResult:
        task = answer.task
        usable = self._list_checks(task)
        if fault := usable[0].fault:
            return VerifyResult(False, None, f"not judged: {fault}", status=r.UNKNOWN)
        query = text.strip_end(answer.text) if answer.as_it_stands else extract_query(answer.text)
        if not query:
            return VerifyResult(False, 0.0, "the answer has no query", status=r.NO_CODE)

        verdicts = []
        for checks in usable:
            verdicts.append(self._compare(query, task, checks))
            if verdicts[-1].success:
                break
        best = max(verdicts, key=lambda verdict: (verdict.success, verdict.metadata["lenient"], verdict.passed))
        return replace(best, cpu_s=sum(verdict.cpu_s for verdict in verdicts))

    def _compare(self, query: str, task: Task, checks: _Checks) -> VerifyResult:
        snapshot, original = next(iter(checks.expected.items()))
        own_limit_s = task.time_limit_s or checks.rule.time_limit_s
        scan_s = snapshot.stat().st_size / SCANNED_BYTES_PER_S
        limit_s, metadata = self.choose_time_limit(own_limit_s, checks.reference_s, scan_s)
        limits = self._make_limits(limit_s, task.memory_mb)
        rewritten_query = _rewrite(query, task.compare, snapshot)

        # A query may identify a row by name where the reference uses a code. Swapping texts would break that match.
        skips_renamed_copies = text.names_differently(query, task.reference or "", get_subject(task))
        expected_by_path = checks.expected
        if skips_renamed_copies:
            expected_by_path = {
                path: expected for path, expected in expected_by_path.items() if RENAMED not in path.name
            }
        jobs = [(path, rewritten_query, len(expected.rows)) for path, expected in expected_by_path.items()]
        with self.turns, self._idle.borrow(self.level, (str(snapshot.parents[1]),), databases.FLAVOUR) as box:
            results, cpu_s = run_queries(box, jobs, checks.rule, limits)
            if results[-1].status == r.TIMEOUT and not _find_failure(results[0], original).status:
                limits = self._make_limits(len(jobs) * limit_s, task.memory_mb)  # the limit is for one database
                results, cpu_s = run_queries(box, jobs, checks.rule, limits)

        # Databases count as passed up to the first failure. Later ones only affect the lenient verdict.
        keeps_order = task.compare == "ordered" or asks_for_order(get_subject(task))
        failure = QueryResult()
        passed = 0
        is_lenient = True
        for result, (path, expected) in zip(results, expected_by_path.items(), strict=True):
            is_excused = path != snapshot and _misses_rightly(result, expected, original, THINNED in path.name)
            checked = result if is_excused else _find_failure(result, expected)
            if not failure.status:
                failure = checked
            if not failure.status:
                passed += 1

            if not checked.status:
                continue
            is_nearly_right = not result.status and expected.resembles(result.rows, keeps_order)
            if not is_nearly_right:
                is_lenient = False
                break

        where = "is right on the database, but on a changed copy of it " if passed else ""
        if is_lenient and checks.must_read and not results[0].reads_a_table:
            failure = QueryResult(status=r.WRONG_ANSWER, details="reads no table")
            where = ""
            is_lenient = False

        if failure.status:
            details = make_printable(f"the query {where}{failure.details}")
        elif passed > 1:
            details = f"the expected rows, also on {passed - 1} changed copies"
        else:
            details = "the expected rows"

        status = failure.status or r.PASSED
        metadata |= {"language": "sql", "right_on_database": passed > 0, "lenient": is_lenient}
        if failure.was_idle:
            metadata["ended_by"] = WALL_LIMIT
        return VerifyResult(
            success=status == r.PASSED,
            reward=rewards.tests(status, passed, len(expected_by_path)),
            details=details,
            error=failure.error and make_printable(failure.error),
            metadata=metadata,
            status=status,
            passed=passed,
            total=len(expected_by_path),
            cpu_s=cpu_s,
            level=self.level,
            trust="output",
            code=query,
        )

    def _list_checks(self, task: Task) -> list[_Checks]:
        """Return the checks of the reference, and those of each other reference that works."""
        database = task.database
        if database is None:
            return [_Checks(Rule(), fault="the task has no database")]
        references = [(task.reference or "", task.tests), *((other, "") for other in database.other_references)]
        is_public = bool(task.graded_as)
        all_checks = [
            self._remember_checks(
                database.path, database.digest, reference, expected_rows, task.compare, is_public, task.memory_mb
            )
            for reference, expected_rows in references
        ]
        return all_checks[:1] + [checks for checks in all_checks[1:] if not checks.fault]

    def _make_checks(
        self,
        path: str,
        digest: str,
        reference: str,
        expected_rows: str,
        compare: str | None,
        is_public: bool,
        memory_mb: int | None,
    ) -> _Checks:
        """Run the reference. `expected_rows` is the row's field of that name as JSON, or empty."""
        snapshot = databases.find_snapshot(path, digest)
        query = _rewrite(text.strip_end(reference), compare, snapshot)
        rule = find_rule(compare, query, is_public)
        if not reference:
            rows = parse_rows(json.loads(expected_rows))
            is_distinct = rule.distinct and len(set(rows)) == len(rows)
            return _Checks(rule, {snapshot: Expected(rows, rule, is_distinct=is_distinct)}, must_read=True)
        if text.calls(query, "random", "randomblob"):
            return _Checks(rule, fault="its reference gives random rows")

        query = query if rule.is_official else text.quote_names_strictly(query)
        try:
            copies = databases.find_copies(snapshot) if self.copies and not rule.is_official else []
            expected, original_result, reference_s = self._run_reference(
                snapshot, [snapshot, *copies], query, rule, memory_mb
            )
            if original_result.status:
                reason = ": ".join(filter(None, (original_result.details, original_result.error)))
                raise BadInput(f"its reference {reason}")

            if original_result.repeats_a_row:  # then duplicates do not count on any copy either
                rule = replace(rule, distinct=False)

            # A generic sample may lack the rows that the query is about. Then sample again for this query.
            original = expected.pop(snapshot)
            copies_with_rows = sum(not is_empty(on_copy.rows) for on_copy in expected.values())
            is_mostly_empty = 2 * copies_with_rows < len(copies)
            if is_mostly_empty and SAMPLE in copies[0].name and not is_empty(original.rows):
                copies_for_query = databases.find_copies(snapshot, query)
                expected, _, _ = self._run_reference(snapshot, copies_for_query, query, rule, memory_mb)
        except BadInput as e:
            return _Checks(rule, fault=make_printable(str(e)))

        if expected_rows and not original.accepts(parse_rows(json.loads(expected_rows))):
            return _Checks(rule, fault="its reference does not give its expected_rows")
        chosen = {snapshot: original} | _choose_copies(original, expected, query)
        return _Checks(rule, chosen, reference_s, must_read=bool(copies) and original_result.reads_a_table)

    def _run_reference(
        self, snapshot: Path, paths: Sequence[Path], query: str, rule: Rule, memory_mb: int | None
    ) -> tuple[dict[Path, Expected], QueryResult, float]:
        """Run the reference on these databases.

        Returns:
            What is expected on each one where it works, its result on the first one, and its CPU seconds.
        """
        with self.turns, self._idle.borrow(self.level, (str(snapshot.parents[1]),), databases.FLAVOUR) as box:
            run = partial(self._run_reference_queries, box, rule=rule, memory_mb=memory_mb)
            results, cpu_s = run([(path, query, None) for path in paths])
            rows = {path: result.rows for path, result in zip(paths, results, strict=True) if not result.status}

            # Run it again with its ties broken both ways, and with reversed scans, to see what it leaves undetermined.
            columns = next((len(result_rows[0]) for result_rows in rows.values() if result_rows), 1)
            variants = [] if rule.is_official else text.break_ties(query, columns)
            tie_results, _ = run([(path, variant, None) for path in rows for variant in variants])
            copies = [path for path in rows if path != snapshot]
            reverse_scans, _ = run([(path, query, None) for path in copies], backwards=True)

        # Its result shows whether the reference removes duplicates, be it by DISTINCT, GROUP BY, UNION or EXISTS.
        repeating = {path for path, result in zip(paths, results, strict=True) if result.repeats_a_row}
        removes_duplicates = rule.distinct and snapshot not in repeating

        expected = {}
        backwards = {path: result.rows for path, result in zip(copies, reverse_scans, strict=True)}
        for number, (path, result_rows) in enumerate(rows.items()):
            both_ways = tie_results[2 * number : 2 * number + 2]
            pair = [result.rows for result in both_ways if not result.status]
            ties = pair if len(pair) == 2 else ()
            # Where one row is expected, a copy may have a new tie, for which a right query gives that row twice.
            may_have_new_tie = path != snapshot and len(result_rows) == 1
            expected[path] = Expected(
                result_rows,
                rule,
                ties,
                backwards=backwards.get(path, result_rows),
                is_secret=results[0].reads_a_secret,
                is_distinct=removes_duplicates and path not in repeating and not may_have_new_tie,
            )
        return expected, results[0], cpu_s

    def _run_reference_queries(
        self, box: Sandbox, jobs: Sequence[Job], rule: Rule, memory_mb: int | None, backwards: bool = False
    ) -> tuple[list[QueryResult], float]:
        """Like `run_queries`, but each machine runs the jobs only once."""
        if not jobs:
            return [], 0.0

        def run(cpu_s: float) -> tuple[RawRun, bool]:
            return call_queries(box, jobs, rule, self._make_limits(cpu_s, memory_mb), backwards)

        modified = [path.stat().st_mtime_ns for path, _, _ in jobs]
        return parse_run(self.run_reference((jobs, rule.duplicates, backwards, memory_mb, modified), run), len(jobs))

    def _make_limits(self, cpu_s: float, memory_mb: int | None) -> Limits:
        memory_bytes = (memory_mb or self.memory_mb) * MIB
        return Limits(cpu_s, compute_wall_limit_s(cpu_s), memory_bytes, output_bytes=MAX_RESULT_BYTES)


def _rewrite(query: str, compare: str | None, snapshot: Path) -> str:
    """Return the query as it is run, with the current time fixed at the snapshot's."""
    query = text.pin_clock(query, time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(snapshot.stat().st_mtime)))
    return text.rewrite_for_spider(query) if compare == SPIDER else query


def _choose_copies(original: Expected, copies: dict[Path, Expected], reference: str) -> dict[Path, Expected]:
    """Leave out the copies on which the reference's result is not determined, or the question has a new tie."""
    finds_one_extreme = len(original.rows) == 1 and text.calls(reference, "max", "min")  # a tie gives it more rows
    chosen = {}
    for path, expected in copies.items():
        has_new_tie = finds_one_extreme and len(expected.rows) > 1
        if not expected.is_arbitrary and not has_new_tie:
            chosen[path] = expected
    return chosen


def _misses_rightly(result: QueryResult, expected: Expected, original: Expected, is_thinned: bool) -> bool:
    """Whether the reference finds nothing on a copy, and the answer's result is one that a right query could give.

    Queries express "nothing" in many ways, such as 0 or NULL. If the rows that the question is about were deleted, any
    result is accepted except the one from the original database.
    """
    has_changed = is_thinned and not is_empty(original.rows) and not original.accepts(result.rows)
    return is_empty(expected.rows) and (is_empty(result.rows) or has_changed)


def _find_failure(result: QueryResult, expected: Expected) -> QueryResult:
    """Return a result whose status says why `result` is wrong. The status is empty if `result` is right."""
    if result.status:
        return result
    if not expected.accepts(result.rows):
        difference = expected.explain_difference(result.rows, result.reads_a_secret)
        return QueryResult(status=r.WRONG_ANSWER, details=f"gives {difference}")
    if expected.is_distinct and result.repeats_a_row:
        return QueryResult(status=r.WRONG_ANSWER, details="gives the right rows, but repeats some; expected each once")
    return result

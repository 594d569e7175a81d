"""Gives today's tasks the roles that they had in a model's history, so that no held-out score counts what it has seen.

A task keeps its own role. A task that the history lacks takes the role of its relatives: its near-duplicates, its
group, and the task that it was before an edit. Only a task without any is free for a new split.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence, Set
from typing import Literal

from haloforge.core.records import Task
from haloforge.data.grouping import MAX_WORDINGS
from haloforge.data.history import Role, TaskHistory, Trace, choose_highest, trace_tasks
from haloforge.data.likeness import are_sketches_alike, group_sketches, list_sketch_bands

InheritedRole = Role | Literal["unused"] | None
"""unused: the task is related both to a trained task and to a held-out one, so it can be neither. None: it is free."""
Entry = tuple[Role, Trace]
GroupedTrace = tuple[Trace, Hashable]
"""The trace of one of the job's tasks, and its group."""


def inherit_roles(history: TaskHistory, tasks: Sequence[Task], groups: Sequence[Hashable]) -> list[InheritedRole]:
    """Return the role of each of a job's tasks. Those with equal `groups` must stay together."""
    if not history:
        return [None] * len(tasks)

    traces = trace_tasks(tasks)
    matcher = _Matcher(history, traces, groups)
    own_roles = [matcher.find_own_role(trace) for trace in traces]

    related: dict[Hashable, set[Role]] = defaultdict(set)
    by_id: dict[Hashable, set[Role]] = defaultdict(set)
    for group, trace, own_role in zip(groups, traces, own_roles, strict=True):
        if own_role:
            related[group].add(own_role)
        else:
            related[group] |= matcher.find_related_roles(trace)
            by_id[group] |= matcher.find_roles_of_id(trace)

    def choose_for(group: Hashable) -> InheritedRole:
        # An id may be only a position in the file, so it counts only where nothing else does.
        if not related[group]:
            return choose_highest(by_id[group]) if by_id[group] else None
        if "training" in related[group] and len(related[group]) > 1:
            return "unused"
        return choose_highest(related[group])

    return [own_role or choose_for(group) for group, own_role in zip(groups, own_roles, strict=True)]


def find_own_roles(history: TaskHistory, tasks: Sequence[Task]) -> list[Role | None]:
    """Return the role that each task itself has in the history, whatever its relatives have."""
    if not history:
        return [None] * len(tasks)

    by_name = _Index(history.entries.values(), _list_names)
    return [_find_own_role(trace, history, by_name) for trace in trace_tasks(tasks)]


class _Index:
    """Entries of a history, by keys that several of them may share."""

    def __init__(self, entries: Iterable[Entry], list_keys: Callable[[Trace], Iterable[str]]) -> None:
        self._list_keys = list_keys
        self._entries: dict[str, list[Entry]] = defaultdict(list)
        for role, trace in entries:
            for key in list_keys(trace):
                self._entries[key].append((role, trace))

    def find(self, trace: Trace) -> list[Entry]:
        """Return the entries that share a key with the trace."""
        return [entry for key in self._list_keys(trace) for entry in self._entries.get(key, ())]


class _Matcher:
    """Looks up the traces of a job's tasks in a history."""

    def __init__(self, history: TaskHistory, traces: Sequence[Trace], groups: Sequence[Hashable]) -> None:
        self._history = history
        entries = history.entries.values()
        self._by_name = _Index(entries, _list_names)
        self._by_band = _Index(entries, _list_bands)

        # An edit makes one task disappear and another appear, so only the tasks that are gone can have been edited.
        names = {name for trace in traces for name in _list_names(trace)}
        gone = [(role, trace) for role, trace in entries if names.isdisjoint(_list_names(trace))]
        self._gone_by_band = _Index(gone, _list_bands)
        self._gone_by_check = _Index(gone, lambda trace: trace.checks)
        self._gone_by_id = _Index(gone, lambda trace: [trace.id] if trace.id else [])

        # As in grouping.py, what many tasks share is a template or a label, and relates none of them. A short history
        # may have too few of them to show that, so the job's tasks count too.
        grouped = list(zip(traces, groups, strict=True))
        new = [(trace, group) for trace, group in grouped if not self.find_own_role(trace)]
        self._templated = _find_templated(entries, grouped) if new else set()
        self._templated_edits = _find_templated(gone, new) if new else set()
        self._labels = _find_labels(gone, new)

    def find_own_role(self, trace: Trace) -> Role | None:
        return _find_own_role(trace, self._history, self._by_name)

    def find_related_roles(self, trace: Trace) -> Set[Role]:
        roles = _find_alike_roles(trace, self._by_band, self._templated)
        if not roles:  # an edited task of a template is still alike to the one that is gone
            roles = _find_alike_roles(trace, self._gone_by_band, self._templated_edits)
        if self._labels.isdisjoint(trace.checks):
            roles |= {role for role, _ in self._gone_by_check.find(trace)}
        return roles

    def find_roles_of_id(self, trace: Trace) -> Set[Role]:
        return {role for role, _ in self._gone_by_id.find(trace)}


def _find_own_role(trace: Trace, history: TaskHistory, by_name: _Index) -> Role | None:
    if trace.question in history.entries:
        role, _ = history.entries[trace.question]
        return role
    roles = {role for role, _ in by_name.find(trace)}
    return choose_highest(roles) if roles else None


def _find_alike_roles(trace: Trace, by_band: _Index, templated: Set[str]) -> set[Role]:
    if trace.sketch in templated:
        return set()
    candidates = [(role, known) for role, known in by_band.find(trace) if known.sketch not in templated]
    return {role for role, known in candidates if are_sketches_alike(trace.sketch, known.sketch)}


def _find_templated(entries: Iterable[Entry], tasks: Sequence[GroupedTrace]) -> set[str]:
    """Return the sketches that are alike in many entries, or in many groups of tasks."""
    known = [trace.sketch for _, trace in entries]
    sketches = sorted({*known, *(trace.sketch for trace, _ in tasks)})
    family_of = dict(zip(sketches, group_sketches(sketches), strict=True))

    templates = _find_common(family_of[sketch] for sketch in known)
    templates |= _find_common(family for family, _ in {(family_of[trace.sketch], group) for trace, group in tasks})
    return {sketch for sketch in sketches if family_of[sketch] in templates}


def _find_labels(entries: Iterable[Entry], tasks: Sequence[GroupedTrace]) -> set[str]:
    """Return the tests and references that many entries have, or many groups of tasks."""
    known = [check for _, trace in entries for check in trace.checks]
    in_groups = {(check, group) for trace, group in tasks for check in trace.checks}
    return _find_common(known) | _find_common(check for check, _ in in_groups)


def _find_common[Key](keys: Iterable[Key]) -> set[Key]:
    return {key for key, count in Counter(keys).items() if count > MAX_WORDINGS}


def _list_names(trace: Trace) -> Iterable[str]:
    return (trace.question, *trace.aliases)


def _list_bands(trace: Trace) -> Iterable[str]:
    return list_sketch_bands(trace.sketch)

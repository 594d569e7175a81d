"""Gives today's tasks the roles that they had in a model's history, so that no held-out score counts what it has seen.

A task keeps its own role. A task that the history lacks takes the role of its relatives: its near-duplicates, its
group, and the task that it was before an edit. Only a task without any is free for a new split.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence, Set
from typing import Literal

from haloforge.core.records import Task
from haloforge.data.grouping import MAX_WORDINGS
from haloforge.data.history import Role, TaskHistory, Trace, choose_highest, trace_tasks
from haloforge.data.likeness import are_sketches_alike, list_sketch_bands

InheritedRole = Role | Literal["unused"] | None
"""unused: the task is related both to a trained task and to a held-out one, so it can be neither. None: it is free."""
Entry = tuple[Role, Trace]


def inherit_roles(history: TaskHistory, tasks: Sequence[Task], groups: Sequence[Hashable]) -> list[InheritedRole]:
    """Return the role of each of a job's tasks. Those with equal `groups` must stay together."""
    if not history:
        return [None] * len(tasks)

    traces = trace_tasks(tasks)
    matcher = _Matcher(history, traces)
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

    def find_few(self, trace: Trace) -> list[Entry]:
        """Like `find`, but return none if many share a key: that is a label or a template, as in grouping.py."""
        is_common = any(len(self._entries.get(key, ())) > MAX_WORDINGS for key in self._list_keys(trace))
        return [] if is_common else self.find(trace)


class _Matcher:
    """Looks up the traces of a job's tasks in a history."""

    def __init__(self, history: TaskHistory, traces: Sequence[Trace]) -> None:
        self._entries = history.entries
        entries = history.entries.values()
        self._by_name = _Index(entries, _list_names)
        self._by_band = _Index(entries, _list_bands)

        # An edit makes one task disappear and another appear, so only the tasks that are gone can have been edited.
        names = {name for trace in traces for name in _list_names(trace)}
        gone = [(role, trace) for role, trace in entries if names.isdisjoint(_list_names(trace))]
        self._gone_by_band = _Index(gone, _list_bands)
        self._gone_by_check = _Index(gone, lambda trace: trace.checks)
        self._gone_by_id = _Index(gone, lambda trace: [trace.id] if trace.id else [])

    def find_own_role(self, trace: Trace) -> Role | None:
        if trace.question in self._entries:
            role, _ = self._entries[trace.question]
            return role
        roles = {role for role, _ in self._by_name.find(trace)}
        return choose_highest(roles) if roles else None

    def find_related_roles(self, trace: Trace) -> Set[Role]:
        candidates = self._by_band.find_few(trace) or self._gone_by_band.find_few(trace)
        roles = {role for role, known in candidates if are_sketches_alike(trace.sketch, known.sketch)}
        return roles | {role for role, _ in self._gone_by_check.find_few(trace)}

    def find_roles_of_id(self, trace: Trace) -> Set[Role]:
        return {role for role, _ in self._gone_by_id.find(trace)}


def _list_names(trace: Trace) -> Iterable[str]:
    return (trace.question, *trace.aliases)


def _list_bands(trace: Trace) -> Iterable[str]:
    return list_sketch_bands(trace.sketch)

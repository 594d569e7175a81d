"""A sequence that has moved to a file behaves like the list of its items."""

from __future__ import annotations

import weakref

import pytest
from hypothesis import given
from hypothesis import strategies as st

from haloforge.core import spilling
from haloforge.core.errors import RunStopped


class Item:
    pass


@pytest.fixture(autouse=True, scope="module")
def three_are_held():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(spilling, "MAX_HELD", 3)
        yield


@given(st.lists(st.text(), min_size=1, max_size=20), st.data())
def test_items_slices_and_selections_are_those_of_a_list(items, data):
    part = data.draw(st.slices(len(items)))
    positions = data.draw(st.lists(st.integers(0, len(items) - 1), max_size=20))
    collected = spilling.collect(iter(items))

    assert (len(collected), list(collected), collected[-1]) == (len(items), items, items[-1])
    assert list(collected[part]) == items[part]
    assert list(spilling.select(collected, positions)[::2]) == [items[position] for position in positions[::2]]


def test_a_long_sequence_keeps_no_item_in_memory():
    items = [Item() for _ in range(10)]
    references = list(map(weakref.ref, items))
    collected = spilling.collect(items)
    del items

    assert len(collected) == 10
    assert [reference() for reference in references] == [None] * 10


def test_a_folder_that_cannot_be_written_is_named(tmp_path, monkeypatch):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "gone"))
    with pytest.raises(RunStopped, match="gone"):
        spilling.collect(range(10))

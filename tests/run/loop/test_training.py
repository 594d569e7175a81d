"""The learning rate of each cycle."""

from __future__ import annotations

import pytest

from haloforge.config.schedule import decay_rate


@pytest.mark.parametrize(("initial", "rates"), [(4e-6, [4e-6, 2e-6, 1e-6, 1e-6]), (5e-7, [5e-7] * 4)])
def test_the_floor_ends_the_decay_and_raises_no_rate_that_the_user_set(initial, rates):
    assert [decay_rate(initial, 0.5, cycle) for cycle in (1, 2, 3, 4)] == pytest.approx(rates)

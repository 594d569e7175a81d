"""The kind of a task that was read for a reward function. A user's rows never name it."""

from haloforge.core.records import REWARD_KIND
from haloforge.judge.kinds.record import Kind


class RewardKind(Kind):
    """The task's `metadata` holds its whole row."""

    name = REWARD_KIND
    is_scored = True


KINDS = (RewardKind(),)

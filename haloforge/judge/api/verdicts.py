"""Gets verdicts: for one answer or many, with the cache and the file of results."""

from typing import TYPE_CHECKING

from haloforge.judge.api import import_on_use

if TYPE_CHECKING:
    from haloforge.judge.judge import Judge, get_judge
    from haloforge.judge.judging import MAX_FAULT_SHARE, AnswerJudge, FaultCounter, fill_slots, verify_answers
    from haloforge.judge.verdicts import Fingerprints
    from haloforge.judge.verdicts.cache import VerdictCache, open_verdict_cache
    from haloforge.judge.verdicts.rows import VerdictRows, make_result_row
    from haloforge.judge.verdicts.summary import MAX_LINE_CHARACTERS, summarise_verdict
else:
    __getattr__ = import_on_use(__file__)

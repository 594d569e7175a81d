"""Makes tasks that repair one line."""

from typing import TYPE_CHECKING

from haloforge.judge.api import import_on_use

if TYPE_CHECKING:
    from haloforge.judge.kinds.line_repair.verifier import LineRepairVerifier, remove_comments, split_tokens
else:
    __getattr__ = import_on_use(__file__)

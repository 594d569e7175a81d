"""Chooses a verifier by name, or takes a user's own, and checks that it can judge the tasks."""

from typing import TYPE_CHECKING

from haloforge.judge.api import import_on_use

if TYPE_CHECKING:
    from haloforge.judge.kinds.program.execution import OutputRunner
    from haloforge.judge.kinds.program.verifier import ProgramVerifier
    from haloforge.judge.verifiers.arguments import list_parameters
    from haloforge.judge.verifiers.auto import MultiLanguageVerifier
    from haloforge.judge.verifiers.base import Verifier, format_reasons, make_printable
    from haloforge.judge.verifiers.builds.own_languages import parse_languages, suggest_definition
    from haloforge.judge.verifiers.custom import CustomCode, collect_code, install_code, is_custom, names_users_own
    from haloforge.judge.verifiers.pickled import (
        CLASS_NAME,
        OBJECT_NAME,
        digest_behaviour,
        format_object_module,
        format_verifier_module,
    )
    from haloforge.judge.verifiers.registry import (
        VERIFIERS,
        check_ready,
        choose_unread,
        drop_unusable,
        find_refused,
        find_unusable,
        get_verifier,
        is_users_own,
        kind_of,
    )
else:
    __getattr__ = import_on_use(__file__)

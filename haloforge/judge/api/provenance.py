"""Records what a measurement depends on, so that a change of it is noticed."""

from typing import TYPE_CHECKING

from haloforge.judge.api import import_on_use

if TYPE_CHECKING:
    from haloforge.judge.code_digest import digest_code, digest_tools_code, digest_verifier_code
    from haloforge.judge.provenance import Changes, Provenance, digest_values
    from haloforge.judge.provenance.data_files import Access
    from haloforge.judge.provenance.watching import Relay, announce, record_data_files
    from haloforge.judge.verifiers.cache_keys import serialise_deciding_fields
    from haloforge.judge.verifiers.describing import describe_judging
    from haloforge.judge.verifiers.installed import LIBRARIES, describe_machine, stamp_python_libraries
    from haloforge.judge.verifiers.reward_digest import digest_users_code, is_same_python_object
else:
    __getattr__ = import_on_use(__file__)

"""Makes tasks on a database."""

from typing import TYPE_CHECKING

from haloforge.judge.api import import_on_use

if TYPE_CHECKING:
    from haloforge.judge.kinds.sql.databases import find_snapshot, store_database
    from haloforge.judge.kinds.sql.engines import refuse_address
    from haloforge.judge.kinds.sql.prompting import SCHEMA_HEAD, build_sql_prompt, choose_tables
    from haloforge.judge.kinds.sql.verifier import SqlVerifier
else:
    __getattr__ = import_on_use(__file__)

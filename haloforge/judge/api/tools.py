"""Describes the tools that a model may call, and runs its calls."""

from typing import TYPE_CHECKING

from haloforge.judge.api import import_on_use

if TYPE_CHECKING:
    from haloforge.judge.tools import environment_reward
    from haloforge.judge.tools.built_in import BuiltInTools
    from haloforge.judge.tools.definitions import ToolSettings, UsersTools
    from haloforge.judge.tools.results import MALFORMED, ToolResult, report_failure
    from haloforge.judge.tools.runner import Session, ToolRunner, Tools
    from haloforge.judge.tools.served_tools import add_servers, digest_servers, require_runnable
    from haloforge.judge.tools.worker import EnvironmentReport
else:
    __getattr__ = import_on_use(__file__)

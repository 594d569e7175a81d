"""Train, evaluate and export from Python: `from haloforge import train_raft`. See docs/guides/python.md.

Each function turns its arguments into the settings of a command (`arguments.py`) and runs that command's job
(`jobs.py`) in a child process (`child.py`).
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Any

from haloforge.api import jobs
from haloforge.api.arguments import (
    Config,
    EnvironmentLike,
    Settings,
    Tasks,
    ToolsLike,
    VerifierLike,
    name_arguments,
    name_model,
    name_tasks,
)
from haloforge.api.jobs import Result
from haloforge.config import RaftConfig, SftConfig
from haloforge.config.deadline import parse_deadline
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.jobs.child import call_in_child

__all__ = ["Result", "evaluate_model", "export_model", "train_raft", "train_sft"]


@name_arguments
def train_raft(
    config: Config = None,
    *,
    tasks: Tasks | None = None,
    eval_tasks: Tasks | None = None,
    verifier: VerifierLike | None = None,
    tools: ToolsLike | None = None,
    environment_factory: EnvironmentLike | None = None,
    fresh: bool = False,
    hours: float | None = None,
    quiet: bool = False,
    **settings: Any,
) -> Result:
    """Improve a model by RAFT, as `haloforge raft train` does. The same call resumes an interrupted run.

    Args:
        config: a YAML file, or its content as a dict.
        tasks: the training tasks: a file, a list of files or of rows, or a `datasets.Dataset`.
        eval_tasks: the held-out tasks: a file, a list of rows, or a `datasets.Dataset`. None: a share of `tasks`.
        verifier: a verifier's name, a `Verifier` class or instance, a function `(completion, task)` that passes or
            fails, or a reward function as for TRL or verl. A list of those, or of pairs with a weight, is their sum.
        tools: what the model may call: functions as for TRL, names of built-in tools, or names of files.
        environment_factory: an environment as for TRL, or its name as "file.py:Name".
        fresh: move an earlier run in the output folder aside, instead of resuming it.
        hours: end after this time, between two updates and with an evaluated model.
        quiet: print only warnings and the final table.
        settings: keys of the config, which override it: `model="…"`, `raft={"num_cycles": 2}`.

    Raises:
        BadInput: a setting, a task or a tool is wrong or missing. Nothing has been started.
        RunStopped: the run has ended itself. What it has sampled and trained is in its folder.
    """
    deadline = parse_deadline(None, hours)
    job_settings = Settings(RaftConfig, config, settings)
    output = paths.resolve_output(job_settings.resolve_alone().output_dir)
    job_settings.add_verifier(verifier, output)
    job_settings.add_tools(tools, environment_factory, output)
    job_settings.add_tasks("prompts", tasks, output)
    job_settings.add_tasks("evaluation.prompts", eval_tasks, output)
    return call_in_child(
        jobs.call_raft_job, job_settings.resolve_with_folder(fresh), fresh, quiet, deadline, quiet=quiet
    )


@name_arguments
def train_sft(
    config: Config = None,
    *,
    tasks: Tasks | None = None,
    eval_tasks: Tasks | None = None,
    resume: str | os.PathLike[str] | None = None,
    fresh: bool = False,
    hours: float | None = None,
    quiet: bool = False,
    **settings: Any,
) -> Result:
    """Fine-tune a model on given answers, as `haloforge sft train` does. Other arguments and errors: see `train_raft`.

    Args:
        tasks: rows with `prompt` and `completion`, `messages` or `text`: a file, a list of files or of rows, or a
            `datasets.Dataset`.
        eval_tasks: the rows to validate with, in the same forms. None: a split `validation`, or a share of `tasks`.
        resume: the checkpoint to continue from. None: the output folder's newest, if it has one.
        hours: end after this time, with the model as it then is.
    """
    from haloforge.jobs.sft import find_checkpoint

    deadline = parse_deadline(None, hours)
    job_settings = Settings(SftConfig, config, settings)
    checkpoint = find_checkpoint(os.fspath(resume), fresh) if resume else None
    if checkpoint:
        job_settings.values.setdefault("output_dir", str(checkpoint.parent))
    output = paths.resolve_output(job_settings.resolve_alone().output_dir)
    job_settings.add_tasks("data.train_file", tasks, output)
    job_settings.add_tasks("data.validation_file", eval_tasks, output)
    resolved = job_settings.resolve_with_folder(fresh)
    return call_in_child(jobs.call_sft_job, resolved, fresh, quiet, deadline, checkpoint, quiet=quiet)


@name_arguments
def evaluate_model(
    model: str | os.PathLike[str],
    tasks: Tasks,
    *,
    verifier: VerifierLike | None = None,
    tools: ToolsLike | None = None,
    environment_factory: EnvironmentLike | None = None,
    samples: int = 0,
    url: str | None = None,
    request: dict[str, Any] | None = None,
    output: str | os.PathLike[str] | None = None,
    config: Config = None,
    fresh: bool = False,
    quiet: bool = False,
    **settings: Any,
) -> Result:
    """Evaluate a model on tasks, as `haloforge benchmark run` does. Other arguments and errors: see `train_raft`.

    Args:
        model: a model, adapter or run folder, or a hub id. With `url`, the model's name on that server.
        samples: the number of samples per task for pass@k, beside one greedy answer.
        url: the address of an OpenAI-compatible server that has the model.
        request: further fields of each request to it, such as {"reasoning_effort": "low"}.
        output: the result file. None: one in results/, named for the model and the tasks.
    """
    if request and not url:
        raise BadInput("request is for a server: name one with url, or leave it out")
    if samples < 0:
        raise BadInput(f"samples is {samples}; expected 0 or more")

    job_settings = Settings(RaftConfig, config, settings)
    if isinstance(tasks, Iterator):  # the rows are read twice: to name the result, and to write the task file
        tasks = list(tasks)
    name = name_model(model)
    file = paths.resolve_output(os.fspath(output or f"results/{name}-{name_tasks(tasks)}.json"))

    job_settings.add_verifier(verifier, file)
    job_settings.add_tools(tools, environment_factory, file)
    job_settings.add_tasks("prompts", tasks, file)
    arguments = (job_settings.resolve_alone(), os.fspath(model), file, samples, url, request or {}, fresh, quiet)
    return call_in_child(jobs.call_benchmark_job, *arguments, quiet=quiet)


@name_arguments
def export_model(
    model: str | os.PathLike[str],
    format: str = "merged",
    output: str | os.PathLike[str] | None = None,
    *,
    quantize: str | None = None,
    dtype: str | None = None,
    llama_cpp: str | None = None,
    tasks: Tasks | None = None,
    verifier: VerifierLike | None = None,
    check: bool = True,
    config: Config = None,
    quiet: bool = False,
    **settings: Any,
) -> Result:
    """Export a model to another format, as `haloforge export` does. Other arguments and errors: see `train_raft`.

    Args:
        model: a model, adapter or run folder, or a hub id. A run, or its `final_model`, brings its own
            settings and verifier.
        format: merged, gguf or onnx.
        output: the folder to write. None: one in exports/.
        quantize: for gguf, a type such as q8_0 or q4_k_m, or `smallest`.
        dtype: that of the merged weights. None: the base's, for gguf float16.
        llama_cpp: for gguf, a folder with llama.cpp's source. None: it is fetched.
        tasks: the tasks to evaluate the exported model on. None: a run's held-out tasks.
        check: evaluate the exported model.
    """
    job_settings = Settings(RaftConfig, config, settings)
    name = name_model(model)
    folder = paths.resolve_output(os.fspath(output or f"exports/{name}-{format}"))
    job_settings.add_verifier(verifier, folder)
    job_settings.add_tasks("prompts", tasks, folder)
    options = {"quantize": quantize, "dtype": dtype, "llama_cpp": llama_cpp, "check": check}
    arguments = (
        os.fspath(model),
        format,
        str(folder),
        options,
        job_settings.values.get("prompts"),
        job_settings.resolve_alone(),
    )
    return call_in_child(jobs.call_export_job, *arguments, quiet=quiet)

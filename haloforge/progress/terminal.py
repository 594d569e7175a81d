"""Output for the user: log lines, the final table, and short error messages with an exit code."""

from __future__ import annotations

import asyncio
import codecs
import contextlib
import io
import json
import logging
import os
import signal
import sys
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from pathlib import Path
from typing import Any, NoReturn

from haloforge.core.errors import (
    EXIT_INTERRUPTED,
    EXIT_TERMINATED,
    HaloforgeError,
    ProcessLost,
    RunStopped,
    find_first_error,
)
from haloforge.core.escapes import escape_control_characters, format_json
from haloforge.core.files import stop_on_disk_error
from haloforge.core.secrecy import hide_secrets
from haloforge.processes import interrupts

log = logging.getLogger("haloforge")

ERROR_FILE_VARIABLE = "HALOFORGE_ERROR_FILE"
"""A command that runs another sets this to a file, into which the child writes why it failed."""


class Terminated(Exception):
    """SIGTERM was received."""


class PlainFormatter(logging.Formatter):
    """Log lines that are only text, and have no secrets."""

    def format(self, record: logging.LogRecord) -> str:
        return escape_control_characters(hide_secrets(super().format(record)))


class _ToStderr(logging.Handler):
    """Writes to the current sys.stderr, which a live line replaces so that log lines appear above it."""

    def emit(self, record: logging.LogRecord) -> None:
        print_to_stderr(self.format(record))


@contextmanager
def exit_on_error(debug: bool = False, quiet: bool = False) -> Iterator[None]:
    """Set up logging, and turn a command's errors into a message and an exit code (docs/guides/troubleshooting.md).

    Standard error gets INFO and above: with `debug` everything, and with `quiet` only warnings and errors.
    """
    interrupts.restore_interrupts()
    sys.excepthook = lambda _, e, __: print_to_stderr(hide_secrets("".join(traceback.format_exception(e))).rstrip())

    if debug:
        level = logging.DEBUG
    elif quiet:
        level = logging.WARNING
    else:
        level = logging.INFO
    handler = _ToStderr(level)
    handler.setFormatter(PlainFormatter("%(asctime)s %(message)s", "%H:%M:%S"))
    logging.basicConfig(handlers=[handler])
    log.setLevel(logging.DEBUG)
    # peft imports bitsandbytes for any adapter, which on a CPU with BF16 warns of a missing optional kernel.
    if not debug:
        logging.getLogger("bitsandbytes.backends.cpu.ops").setLevel(logging.ERROR)

    try:
        with stop_on_disk_error():
            yield
    except (KeyboardInterrupt, asyncio.CancelledError):
        _leave("interrupted", EXIT_INTERRUPTED)
    except (Exception, BaseExceptionGroup) as e:
        end_with(find_first_error(e), debug)


_handles_sigterm = ContextVar("handles_sigterm", default=False)


@contextmanager
def cancel_on_sigterm() -> Iterator[None]:
    """While the outermost such block runs, SIGTERM cancels the task as Ctrl-C does, and raises Terminated."""
    if _handles_sigterm.get():
        yield
        return

    loop = asyncio.get_running_loop()
    task = asyncio.current_task()
    assert task is not None
    received = False

    def stop() -> None:
        nonlocal received
        received = True
        task.cancel()

    loop.add_signal_handler(signal.SIGTERM, stop)
    _handles_sigterm.set(True)
    try:
        yield
    except asyncio.CancelledError:
        if received:
            raise Terminated from None
        raise
    finally:
        loop.remove_signal_handler(signal.SIGTERM)
        _handles_sigterm.set(False)


def is_debug_on() -> bool:
    """Whether standard error gets debug logs."""
    return any(
        isinstance(handler, _ToStderr) and handler.level <= logging.DEBUG for handler in logging.getLogger().handlers
    )


def summarise_error(error: BaseException) -> str:
    """The reason why a run ended, in one line."""
    if isinstance(error, (KeyboardInterrupt, asyncio.CancelledError)):
        return "interrupted"
    if isinstance(error, Terminated):
        return "terminated"

    type_name = type(error).__name__
    first_line = hide_secrets(str(error)).strip().partition("\n")[0]
    if not first_line:
        return type_name

    is_self_explanatory = isinstance(error, HaloforgeError) or type(error) is Exception
    return escape_control_characters(first_line if is_self_explanatory else f"{type_name}: {first_line}")


def end_with(error: BaseException, debug: bool) -> NoReturn:
    if isinstance(error, Terminated):
        _leave("terminated", EXIT_TERMINATED)
    _report_to_parent(error)
    if not isinstance(error, HaloforgeError):
        raise error
    if debug:
        log.exception("", exc_info=error)
    remedy = "; run the same command again; it continues from here" if isinstance(error, ProcessLost) else ""
    print_to_stderr(escape_control_characters(f"haloforge: error: {error}{remedy}"))
    raise SystemExit(error.exit_code)


def end_at_once(error: HaloforgeError) -> NoReturn:
    """End the process from any thread, whatever the others are waiting for."""
    _report_to_parent(error)
    _leave(f"error: {error}", error.exit_code)


def _report_to_parent(error: BaseException) -> None:
    if file := os.environ.get(ERROR_FILE_VARIABLE):
        with contextlib.suppress(OSError):  # the error itself may be a full disk
            Path(file).write_text(summarise_error(error), encoding="utf-8")


def _leave(how: str, code: int) -> NoReturn:
    """End now, without the exit handlers of libraries, which take seconds; every row is on disk already."""
    print_to_stderr(f"haloforge: {how}; the same command continues from here")
    os._exit(code)


def print_to_stderr(text: str) -> None:
    """Print to standard error, if it is still open."""
    if sys.stderr is None:  # closed at start-up; print would fall back to standard output
        return
    try:
        print(text, file=sys.stderr, flush=True)
    except (OSError, ValueError):
        _drop(sys.stderr)


def write_out(text: str) -> None:
    """Write to standard output and flush. Raises RunStopped if it is closed or full."""
    try:
        if sys.stdout is None:
            raise BrokenPipeError
        sys.stdout.write(text)
        sys.stdout.flush()
    except BrokenPipeError:
        _drop(sys.stdout)
        raise RunStopped("standard output was closed") from None
    except OSError as e:
        _drop(sys.stdout)
        raise RunStopped(f"cannot write to standard output: {e.strerror}") from e


def write_json(value: Any, indent: int | None = None) -> None:
    """Print JSON to standard output. Raises as `write_out`."""
    encoding = getattr(sys.stdout, "encoding", None) or "utf-8"
    # JSON is UTF-8. Under any other encoding only its own escapes keep it valid.
    format_value = format_json if codecs.lookup(encoding).name == "utf-8" else json.dumps
    write_out(format_value(value, indent=indent) + "\n")


def _drop(stream: Any) -> None:
    """Send the rest of the stream's buffer to /dev/null. Python writes it again at exit, which would fail again."""
    with contextlib.suppress(OSError, ValueError, AttributeError):
        os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())


def show(*lines: Any) -> None:
    """Print texts and tables to standard output. Raises as `write_out`."""
    from rich.console import Console

    out = Console()
    write_out(render(*lines, terminal_width=out.width if out.is_terminal else None))


def render(*lines: Any, terminal_width: int | None = None) -> str:
    """Render texts and tables to a string. Texts are never wrapped; outside a terminal, tables get 200 columns."""
    from rich.console import Console

    text = io.StringIO()
    width = terminal_width or 200
    console = Console(file=text, force_terminal=bool(terminal_width), highlight=False, emoji=False, width=width)
    for line in lines:
        text_only = isinstance(line, str)  # strings are not wrapped, so that a path or a command stays in one piece
        console.print(escape_control_characters(line) if text_only else line, markup=False, soft_wrap=text_only)
    return text.getvalue()

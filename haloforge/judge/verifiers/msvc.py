"""`msvc`: compiles C and C++ with Microsoft's cl on a Windows machine, over ssh (remote.py).

That machine is not sandboxed: with `run`, samples run there as the ssh user.
"""

from __future__ import annotations

import os
import re
import shutil
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Literal

from haloforge.core import records as r
from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.escapes import quote_text
from haloforge.core.records import Answer, Case, Task, VerifyResult
from haloforge.judge import compare
from haloforge.judge.answers.assemble import SOURCE_FILES
from haloforge.judge.answers.detect import parse_language
from haloforge.judge.answers.extract import find_foreign_fences
from haloforge.judge.kinds import get_kind
from haloforge.judge.kinds.record import Layout
from haloforge.judge.languages.gnu.build import has_main
from haloforge.judge.verifiers.base import Verifier, make_printable, refuse_answers
from haloforge.judge.verifiers.limits import compute_wall_limit_s
from haloforge.judge.verifiers.remote import TRANSFER_S, CommandResult, SshFault, WindowsMachine
from haloforge.judge.verifiers.trial import Trial, assemble_answer, compare_output

LANGUAGES = ("c", "cpp", "cpp-windows")
FLAGS = ("/nologo", "/EHsc", "/O2", "/MT", "/W3")
MAX_OUTPUT_BYTES = 16 << 20
"""The output limit of a program."""
RECHECK_AFTER_S = 60
"""After a successful toolchain check, cl is assumed to work for this many seconds."""
_FLAG = re.compile(r"[/-]?[\w.:+=-]+", re.ASCII)
_DIAGNOSTIC = re.compile(r"(?P<kind>(?:fatal )?error|warning) (?P<code>(?:C|LNK|D|CVT|RC)\d{4})\s*:", re.ASCII)
"""Matches diagnostics of cl and link, in whatever language the rest of the line is."""
_BLAMES_THE_TOOLCHAIN = re.compile(r"(?:C1034|C1083|C1902|C1510|C2859|LNK1101|LNK1104|LNK1158|LNK1171|LNK1181|D\d{4})$")
"""Error codes that can also mean a broken compiler environment, rather than a broken sample."""
_MINIMAL_PROGRAM = "#include <cstdio>\nint main() { return 0; }\n"


@dataclass
class _Trial(Trial):
    language: str = ""
    folder: str = ""
    """The trial's folder on the remote machine."""


class RemoteMSVCVerifier(Verifier):
    """Compiles with `cl /nologo /EHsc /O2 /MT /W3`; runs stdin/stdout cases only with `run`."""

    name = "msvc"

    def __init__(
        self,
        host: str = "",
        user: str = "",
        ssh_key: str | None = None,
        port: int = 22,
        *,
        max_workers: int = 8,
        known_hosts: str | None = None,
        run: bool = False,
        run_after_compile: bool = False,
        check_only: bool = False,
        warnings: Literal["ignore", "penalise"] = "ignore",
        timeout: float = 60.0,
        flags: Sequence[str] = (),
        setup: str = "",
        **common: Any,
    ) -> None:
        """
        Args:
            host: name or address of the Windows machine, or a name of the user's ssh config.
            user: the user on that machine; "": taken from ssh's config.
            ssh_key: private key file on each verifier's node, without a passphrase or in an agent; None: ssh's default.
            known_hosts: file with the machine's host key; None: ssh's default (~/.ssh/known_hosts).
            run: also run the programs there, as that user and without a sandbox. Only for disposable machines.
            run_after_compile: another name of `run`.
            check_only: cl only parses (/Zs).
            warnings: "ignore", or "penalise".
            timeout: the wall-clock limit of cl, in seconds.
            flags: more of cl's flags, such as /std:c++20, or libraries.
            setup: text in front of cl, for the remote shell, such as `call C:\\path\\vcvars64.bat >nul &&`.
            common: see Verifier.

        Raises:
            BadInput: an invalid name, port, flag or combination of arguments.
        """
        super().__init__(max_workers, **common)

        if not re.fullmatch(r"\w[\w.:%-]*", host, re.ASCII):
            raise BadInput(f"verifier msvc: host is {host!r}; expected a name or address (verifier.args.host, --host)")
        if user and not re.fullmatch(r"\w[\w.@\\-]*", user):
            raise BadInput(f"verifier msvc: user is {user!r}; expected a user's name (verifier.args.user, --user)")
        if isinstance(port, bool) or not isinstance(port, int) or not 0 < port < 65536:
            raise BadInput(f"verifier msvc: port is {port!r}; expected a number from 1 to 65535")
        are_single_words = all(isinstance(flag, str) and _FLAG.fullmatch(flag) for flag in flags)
        if isinstance(flags, str) or not are_single_words:
            raise BadInput(f"verifier msvc: flags is {flags!r}; expected a list of single words such as /std:c++20")
        if warnings not in ("ignore", "penalise"):
            raise BadInput(f"warnings is {warnings!r}; expected ignore or penalise")
        if not isinstance(timeout, int | float) or not 0 < timeout < float("inf"):
            raise BadInput(f"verifier msvc: timeout is {timeout!r}; expected a number of seconds above 0")
        self.run_programs = run or run_after_compile
        if check_only and self.run_programs:
            raise BadInput("check_only runs nothing, so run has no effect; leave one of them out")

        self.max_workers = min(self.max_workers, 8)  # sshd allows ten sessions per connection
        key_file = os.path.expanduser(ssh_key) if ssh_key else None
        known_hosts_file = os.path.expanduser(known_hosts) if known_hosts else None
        self.machine = WindowsMachine(host, user, port, key_file, known_hosts_file)
        self.check_only = check_only
        self.warn = warnings == "penalise"
        self.timeout = timeout
        self.flags = tuple(flags)
        self.setup = tuple(filter(None, [setup.strip()]))
        self._good_at = float("-inf")

    @property
    def level(self) -> str:
        return "remote"

    def check(self, prompts: Sequence[Task]) -> None:
        refuse_answers(self.name, prompts)
        for task in prompts:
            if reason := self._refusal(task):
                raise BadInput(f"verifier msvc cannot judge prompt {quote_text(task.id)}, which has {reason}")
            if task.cflags:
                raise BadInput(
                    f"prompt {quote_text(task.id)} has cflags, which cl does not get; use verifier.args.flags"
                )
            self.required_tools(task.language or "any")

    def _refusal(self, task: Task) -> str:
        if get_kind(task).layout not in (Layout.OUTSIDE, Layout.UNTESTED):
            return f"tests_kind {task.tests_kind}"
        if task.checker:
            return "a checker"
        if task.has_checks and not self.run_programs:
            user = self.machine.user or "the user"
            return f"test cases: it only compiles, unless verifier.args has run: true (as {user} there)"
        for case in task.cases:
            if reason := compare.explain_unusable(case.expected_stdout, compare.find_rule(task)):
                return f"test cases whose {reason}"
        return "a regular expression to compare with" if task.cases and compare.find_rule(task).kind == "regex" else ""

    def required_tools(self, language: str) -> tuple[str, ...]:
        if language != "any" and parse_language(language) not in LANGUAGES:
            raise BadInput(f"verifier msvc cannot judge {language}; it knows {', '.join(LANGUAGES)}")
        paths = [shutil.which(tool) for tool in ("ssh", "sftp")]
        if None in paths:
            raise MissingTool("the verifier msvc needs ssh and sftp, absent on this node; install openssh-client there")
        return tuple(path for path in paths if path)

    def prepare(self, languages: Sequence[str] = ()) -> str:
        """See Verifier.prepare. Also connects, and compiles a minimal program to check the toolchain."""
        for language in languages or ("cpp",):
            self.required_tools(language)
        for argument, file in (("ssh_key", self.machine.ssh_key), ("known_hosts", self.machine.known_hosts)):
            if file and not (os.path.isfile(file) and os.access(file, os.R_OK)):
                raise MissingTool(f"verifier msvc: {argument} {file} is not a file that can be read on this node")
        try:
            self._check_toolchain()
        except SshFault as e:
            raise MissingTool(f"verifier msvc: {e}") from e
        return self.level

    def judge(self, answer: Answer) -> VerifyResult:
        task = answer.task
        program = assemble_answer(answer)
        names_language = task.names_language
        foreign_language = "" if answer.as_it_stands else find_foreign_fences(answer.text, LANGUAGES)
        language = program.language if program.language in LANGUAGES else "cpp"  # a guess is no reason not to judge
        cases = task.cases if self.run_programs else ()
        trial = _Trial(task, program, cases, total=len(cases), language=language)
        trial.metadata |= {"language": language, "compiler": "cl", "host": self.machine.host}

        if not program.code.strip():
            trial.end(r.NO_CODE, "the answer has no code")
        elif names_language and parse_language(task.language) not in LANGUAGES:
            trial.end(r.UNKNOWN, f"verifier msvc cannot judge {task.language}; it knows {', '.join(LANGUAGES)}")
        elif foreign_language:
            conflict = (
                f"the task asks for {language}"
                if names_language
                else f"this verifier knows only {', '.join(LANGUAGES)}"
            )
            trial.end(r.NO_CODE, f"the answer's code is in {foreign_language}, but {conflict}")
        elif reason := self._refusal(task):
            trial.end(r.UNKNOWN, f"verifier msvc cannot judge this task, which has {reason}")
        else:
            self._compile_and_run(trial)
        return trial.result()

    def _compile_and_run(self, trial: _Trial, again: bool = False) -> None:
        trial.folder = self.machine.put(SOURCE_FILES[trial.language], trial.program.code)
        trial.level = self.level
        trial.trust = "remote"
        try:
            linked = has_main(trial.program.code)
            defines = ["/DONLINE_JUDGE"] if trial.cases else []
            result = self._run_cl(trial.folder, SOURCE_FILES[trial.language], linked, *defines)
            diagnostics = self._lines(result, trial.folder)
            errors = [line for line, kind, _ in diagnostics if "error" in kind]
            warnings = [line for line, kind, _ in diagnostics if kind == "warning"]
            if result.timed_out:
                trial.end(r.COMPILE_ERROR, f"the compiler took more than {self.timeout:g} s")
                trial.metadata["ended_by"] = "wall_limit"
            elif result.code != 0 and not errors:
                raise self._make_setup_fault(result)
            elif result.code != 0:
                trial.end(r.COMPILE_ERROR, "does not compile")
                trial.error = make_printable("\n".join(errors))
            else:
                trial.take_warnings("\n".join(warnings) if self.warn else "")
                self._after_build(trial, linked)
        finally:
            self.machine.remove(trial.folder)

        # A compile error may be the toolchain's fault. If so, check the toolchain and retry once.
        if trial.status != r.COMPILE_ERROR or again:
            return
        may_be_toolchain = any(_BLAMES_THE_TOOLCHAIN.match(code) for _, kind, code in diagnostics if "error" in kind)
        if result.timed_out or (may_be_toolchain and time.monotonic() - self._good_at > RECHECK_AFTER_S):
            self._check_toolchain()  # if this passes, the cause was the sample or a transient fault
            trial.end("", "")
            trial.metadata.pop("ended_by", None)
            self._compile_and_run(trial, again=True)

    def _after_build(self, trial: _Trial, linked: bool) -> None:
        if self.check_only:
            trial.metadata["check_only"] = True
            trial.end(r.COMPILED, "passes the type check; neither built nor run, because of check_only")
        elif not self.run_programs or (not linked and not trial.task.has_checks):
            trial.end(r.COMPILED, "built by cl")
        elif not linked:
            trial.end(r.RUNTIME_ERROR, "the program has no main function, so no test case could be run")
        elif trial.task.has_checks:
            trial.rule = compare.fit_rule(compare.find_rule(trial.task), trial.cases)
            trial.run_cases(lambda case: self._run_case(trial, case))
        else:
            status, details, _ = self._run(trial, b"")
            trial.end(status or r.COMPILED, details or "built by cl, and ran without an error")
            trial.metadata["ran"] = not status

    def _run_case(self, trial: _Trial, case: Case) -> tuple[str, str]:
        status, details, stdout = self._run(trial, case.stdin.encode("utf-8", "surrogateescape"))
        return (status, details) if status else compare_output(case, stdout, trial.rule)

    def _run(self, trial: _Trial, stdin: bytes) -> tuple[str, str, bytes]:
        """Run the program remotely. Return its failure status ("" on success), details and stdout."""
        limit_s = compute_wall_limit_s(trial.task.time_limit_s or self.cpu_s)
        for _ in range(2):  # the limit is in wall-clock time, so a timeout is retried once
            result = self.machine.run(f"cmd /c {trial.folder}\\{trial.folder}.exe", limit_s, stdin, MAX_OUTPUT_BYTES)
            if result.timed_out or result.output_exceeded:
                self.machine.run(f"taskkill /f /im {trial.folder}.exe", TRANSFER_S)
            if not result.timed_out:
                break

        stdout = result.stdout.replace(b"\r\n", b"\n")
        if result.timed_out:
            trial.metadata["ended_by"] = "wall_limit"
            return r.TIMEOUT, f"did not end within {limit_s:g} s by the clock", stdout
        if result.output_exceeded:
            return r.OUTPUT_LIMIT, f"wrote more than {MAX_OUTPUT_BYTES >> 20} MB of output", stdout
        if result.code:
            # ssh passes on only the low byte of a Windows exit code, so an access violation (0xC0000005) shows as 5.
            stderr_note = f": {make_printable(result.stderr, 100)}" if result.stderr.strip() else ""
            return r.RUNTIME_ERROR, f"ended with exit code {result.code} (mod 256){stderr_note}", stdout
        return "", "", stdout

    def _check_toolchain(self) -> None:
        """Raise SshFault if a minimal program does not compile on the remote machine."""
        folder = self.machine.put("main.cpp", _MINIMAL_PROGRAM)
        try:
            result = self._run_cl(folder, "main.cpp", linked=True)
        finally:
            self.machine.remove(folder)
        if result.timed_out:
            raise SshFault(f"cl on {self.machine.host} took more than {self.timeout:g} s for the smallest program")
        if result.code:
            raise self._make_setup_fault(result)
        self._good_at = time.monotonic()

    def _make_setup_fault(self, result: CommandResult) -> SshFault:
        return SshFault(
            f"cl does not work on {self.machine.host}: {result.message or f'exit code {result.code}'}; make cl work in "
            "a plain ssh session there, or give verifier.args.setup (docs/reference/languages.md#msvc-over-ssh)"
        )

    def _run_cl(self, folder: str, source: str, linked: bool, *flags: str) -> CommandResult:
        if self.check_only:
            output_flags = ["/Zs"]
        else:
            output_flags = [f"/Fo{folder}/main.obj", f"/Fe{folder}/{folder}.exe" if linked else "/c"]
        words = ["cl", *FLAGS, *flags, *output_flags, f"{folder}/{source}", *self.flags]
        return self.machine.run(" ".join([*self.setup, *words]), self.timeout)

    @staticmethod
    def _lines(result: CommandResult, folder: str) -> list[tuple[str, str, str]]:
        """Return (line, kind, code) for each diagnostic of cl and link, without our folder's name."""
        output = (result.stdout + result.stderr).decode("utf-8", "replace")
        text = output.replace(f"{folder}/", "").replace(f"{folder}\\", "")
        matches = ((line.strip(), _DIAGNOSTIC.search(line)) for line in text.replace(folder, "main").splitlines())
        return [(line, match["kind"], match["code"]) for line, match in matches if match]

    def cleanup(self) -> None:
        self.machine.close()

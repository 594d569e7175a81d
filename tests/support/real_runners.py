"""Verdicts of the real jest, vitest, mocha and JUnit. Each starts once, in a sandbox, for all its answers."""

from __future__ import annotations

import json
import re
import subprocess

from haloforge.judge import sandbox
from haloforge.judge.languages.java.dependencies import find_library
from haloforge.judge.languages.java.tools import find_jdk_program, list_junit_jars, list_settings
from haloforge.judge.verifiers.builds import show_to_sandbox
from haloforge.judge.verifiers.toolchain import find_tool_path, list_tool_folders

_BABEL_PLUGIN = "@babel/plugin-transform-modules-commonjs"
_PACKAGES = ("jest@30.5.2", "vitest@4.1.12", "mocha@11.8.0", f"{_BABEL_PLUGIN}@7.29.17")
_ROOMY = sandbox.Limits(
    cpu_s=180, wall_s=600, memory_bytes=3 << 30, reserved_bytes=256 << 30, processes=256, output_bytes=64 << 20,
    disk_bytes=256 << 20,
)  # fmt: skip
_COMMANDS = {
    "jest": "jest/bin/jest.js -i --silent --cacheDirectory=cache --testTimeout=90000 --json --outputFile=report.json",
    "vitest": "vitest/vitest.mjs run --silent --no-cache --no-isolate --pool=threads --maxWorkers=1 "
    "--configLoader=native --testTimeout=90000 --reporter=json --outputFile=report.json",
    "mocha": "mocha/bin/mocha.js ./*/*.spec.js --timeout=0 --reporter=json --reporter-option=output=report.json",
}
_CONSOLE = """
import java.io.*;
import java.util.*;

class Batch {
    public static void main(String[] folders) {
        var quiet = new PrintStream(OutputStream.nullOutputStream());
        for (String folder : folders) {
            var sources = Arrays.stream(new File(folder).listFiles()).map(File::getPath).toArray(String[]::new);
            boolean passes = javax.tools.ToolProvider.getSystemJavaCompiler().run(null, quiet, quiet, sources) == 0
                && org.junit.platform.console.ConsoleLauncher.execute(quiet, quiet, "-cp", folder, "-n", ".*",
                    "-e", "junit-jupiter", "--fail-if-no-tests", "--scan-classpath", folder).getExitCode() == 0;
            System.out.println("verdict: " + passes);
        }
    }
}
"""


def install_node_runners(folder):
    """Install the runners, and return their node_modules as a sandbox can read it."""
    (folder / "package.json").write_text("{}")
    flags = ("--silent", "--no-audit", "--ignore-scripts", "--prefer-offline")
    subprocess.run(["npm", "install", *flags, *_PACKAGES], cwd=folder, check=True)
    return show_to_sandbox(str(folder / "node_modules"))


def ask_node_runner(runner, modules, pairs):
    """Return for each pair of an answer and its tests whether the runner passes it."""
    files = {
        "package.json": json.dumps({"babel": {"plugins": [_BABEL_PLUGIN]}}),
        "vitest.config.mjs": 'export default { server: { host: "127.0.0.1" } };',  # A sandbox resolves no names.
    }
    for number, (answer, tests) in enumerate(pairs):
        files[f"{number}/answer.js"] = answer
        files[f"{number}/answer.spec.js"] = re.sub(r"from '\./[^']*'", "from './answer'", tests)
    run = f"{find_tool_path('node')} --openssl-config=/dev/null node_modules/{_COMMANDS[runner]}"
    with sandbox.box(files, _ROOMY, mounts=(modules, *list_tool_folders(["node"]))) as box:
        outcome = box.run(["/bin/sh", "-c", f"ln -s {modules} node_modules; {run} >&2; cat report.json"])
    assert outcome.ok, (outcome.ended_by, outcome.stderr[-2000:])
    report = json.loads(outcome.stdout)
    if runner == "mocha":
        passed = {one["file"] for one in report["passes"]} - {one["file"] for one in report["failures"]}
    else:
        passed = {one["name"] for one in report["testResults"] if one["status"] != "failed"}
    numbers = {int(path.split("/")[-2]) for path in passed}
    return [number in numbers for number in range(len(pairs))]


def ask_junit(pairs):
    """Return for each pair of an answer and its tests whether JUnit's console launcher passes it."""
    files = {"Batch.java": _CONSOLE}
    for number, pair in enumerate(pairs):
        for text, usual in zip(pair, ("Answer", "Tests"), strict=True):
            public = re.search(r"^public (?:\w+ )*?(?:class|enum|record|interface) (\w+)", text, re.M)
            files[f"{number}/{public[1] if public else usual}.java"] = text
    jars = [show_to_sandbox(find_library(name).jar) for name in ("org.junit.platform.console", "org.assertj.core.api")]
    flags = ("-ea", "-Xmx1g", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-XX:-MaxFDLimit", "-XX:TieredStopAtLevel=1")
    java = (find_jdk_program("java"), *flags, "-Dfile.encoding=UTF-8", "-cp", ":".join([*list_junit_jars(), *jars]))
    mounts = (*list_settings(), *list_tool_folders(["javac"]), *(jar for jar in jars if not jar.startswith("/usr/")))
    with sandbox.box(files, _ROOMY, mounts=mounts) as box:
        outcome = box.run([*java, "Batch.java", *map(str, range(len(pairs)))])
    assert outcome.ok, (outcome.ended_by, outcome.stderr[-2000:])
    return [word == b"true" for word in re.findall(rb"verdict: (\w+)", outcome.stdout)]

"""A box's limits of processes, threads and memory on large machines, whose number of cores is pretended."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from haloforge.judge.verifiers.toolchain import has_tool

RIGHT = {
    "threads in C++": (
        "cpp",
        "#include <cstdio>\n#include <thread>\n#include <unistd.h>\n#include <vector>\nint main() {\n"
        "  std::vector<std::thread> all;\n  for (unsigned i = 0; i < std::thread::hardware_concurrency(); i++)\n"
        "    all.emplace_back([] { std::vector<char> own(8 << 20, 1); usleep(50000); });\n"
        '  for (auto &one : all) one.join();\n  puts("7");\n}\n',
    ),
    "threads in Rust": (
        "rust",
        "use std::{thread, time::Duration};\nfn main() {\n    let cores = thread::available_parallelism().unwrap();\n"
        "    let nap = || thread::sleep(Duration::from_millis(50));\n"
        "    let all: Vec<_> = (0..cores.get()).map(|_| thread::spawn(nap)).collect();\n"
        '    for one in all { one.join().unwrap(); }\n    println!("7");\n}\n',
    ),
    "goroutines and Go's collector": (
        "go",
        'package main\n\nimport (\n\t"fmt"\n\t"runtime"\n)\n\nfunc main() {\n\tdone := make(chan int)\n'
        "\tfor i := 0; i < runtime.NumCPU(); i++ {\n"
        "\t\tgo func() { sum := 0; for j := 0; j < 2000000; j++ { sum += j }; done <- sum }()\n\t}\n"
        "\tfor i := 0; i < runtime.NumCPU(); i++ {\n\t\t<-done\n\t}\n\truntime.GC()\n\tfmt.Println(7)\n}\n",
    ),
    "the thread pool of C#": (
        "csharp",
        "using System;\nusing System.Threading;\nusing System.Threading.Tasks;\nclass P { static void Main() {\n"
        "  Parallel.For(0, Environment.ProcessorCount, i => Thread.Sleep(50));\n  Console.WriteLine(7);\n} }\n",
    ),
    "the thread pool of Python": (
        "python",
        "import time\nfrom concurrent.futures import ThreadPoolExecutor\nwith ThreadPoolExecutor() as pool:\n"
        "    list(pool.map(time.sleep, [0.05] * 40))\nprint(7)\n",
    ),
    "numpy": ("python", "import numpy\nones = numpy.ones((300, 300))\nprint(int((ones @ ones)[0, 0]) - 293)\n"),
}
TOO_MUCH = {
    "memory": ("python", "kept = [bytearray(b'x') * 2**26 for _ in range(64)]\nprint(7)\n"),
    "processes": (
        "c",
        "#include <stdio.h>\n#include <unistd.h>\nint main(void) {\n  for (int i = 0; i < 100; i++) {\n"
        '    int child = fork();\n    if (child < 0) return 1;\n    if (!child) pause();\n  }\n  puts("7");\n}\n',
    ),
}
JUDGE = """
import json, os, sys
from haloforge.judge.verifiers import Case, Task, get_verifier
verifier, failed = get_verifier("auto", max_workers=1, python_packages=["numpy"]), {}
for name, (language, code) in json.load(sys.stdin).items():
    result = verifier.verify(code, Task("p", "t", language=language, cases=(Case("", "7"),)))
    if result.status != "passed":
        failed[name] = f"{result.status}: {result.details} {result.error}"
verifier.cleanup()
print(json.dumps([len(os.sched_getaffinity(0)), failed]))
"""


@pytest.mark.parametrize("cores", [128, 32, 2])
@pytest.mark.long
def test_answers_that_use_every_core_pass_and_the_limits_hold(cores, tmp_path):
    if missing := [tool for tool in ("rustc", "go", "mcs", "mold") if not has_tool(tool)]:
        pytest.skip(f"no {missing[0]}")
    pretend = tmp_path / "many_cores"
    subprocess.run(["gcc", "-o", pretend, Path(__file__).with_name("many_cores.c")], check=True)
    command = [pretend, str(cores), sys.executable, "-c", JUDGE]
    done = subprocess.run(command, input=json.dumps(RIGHT | TOO_MUCH), capture_output=True, text=True, check=False)
    if done.returncode == 77:
        pytest.skip(f"needs root ({done.stderr.strip()})")
    assert done.returncode == 0, done.stderr
    seen, failed = json.loads(done.stdout)
    assert seen == cores
    assert set(failed) == set(TOO_MUCH), json.dumps(failed, indent=1)

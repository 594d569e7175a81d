"""The numbers of all stored formats, and the only code that knows the old ones.

Other code writes today's format, with `Format.stamp`, and reads only today's, through `Format.upgrade`, `read` or
`migrate`. To change a format, write a step in that format's module and append it to the format's row below: the number
rises by itself. Then raise it in docs/reference/outputs.md#stored-formats, and add a small real sample of the format
that you leave to tests/migrations/samples/.

A step works on JSON and files, never on the classes of other packages, so it never has to change again.
"""

from __future__ import annotations

from haloforge.migrations import benchmarks, improve, mining, models, runs, sft, teacher, verdicts
from haloforge.migrations.format import Format

RUN = Format("a run folder", (runs.to_2,))
SFT = Format("an SFT folder", (sft.to_2,))
BENCHMARK_RESULT = Format("a benchmark result", (benchmarks.result_to_2,))
BENCHMARK_SAMPLES = Format("the samples of a benchmark", (benchmarks.samples_to_2,))
IMPROVE = Format("a folder of improve", (improve.to_2,))
SWEEP = Format("a sweep")
MODEL = Format("a trained model", (models.to_2,))
HISTORY = Format("a task history")
VERDICTS = Format("an output of verify", (verdicts.to_2,))
PROJECT = Format("a mined project", (mining.project_to_2, mining.project_to_3), key="format")
MINING = Format("the progress of mining", (mining.progress_to_2,))
REJECTION = Format("a teacher's rejected replies", (teacher.rejection_to_2,))
REPLY = Format("a teacher's replies on docs")
EXPORT = Format("an export's pass rates")
PICKLE = Format("a function or class that was passed from Python")
PROGRESS = Format("a command's progress")

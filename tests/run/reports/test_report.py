"""The tables at the end of a run."""

from __future__ import annotations

from pathlib import Path

import pytest
from rich.cells import cell_len

from haloforge.progress.terminal import show
from haloforge.progress.time_sheet import PARTS
from haloforge.run.folders.run import RunFolder
from haloforge.run.reports.report import format_details
from haloforge.run.reports.tables import build_time_table, markdown


def make_statistics(sets):
    """A run of several days with large counts, in which each held-out figure is different."""
    stages = dict.fromkeys(("generate", "verify", "train", "swap", "evaluate"), 123456.7)
    cycles = [
        {
            **{"cycle": cycle, "pass_rate": 0.5, "compile_rate": 0.9, "seconds": stages},
            **{"kept": 1_000_000, "distinct_solutions": 1_000_000},
            "eval": {
                name: {"greedy": (100 * cycle + at) / 1000, "pass_at_1": (100 * cycle + 50 + at) / 1000}
                | {"intervals": {"greedy": [0.012, 0.5], "pass_at_1": [0.034, 0.6]}}
                for at, name in enumerate(sets)
            },
        }
        for cycle in (1, 2)
    ]
    run = RunFolder(Path()).statistics["run"] | {"seconds": dict.fromkeys(PARTS, 123456.7) | {"wall_clock": 1234567.0}}
    return {"cycles": cycles, "run": run, "best_cycle": 2, "checkpoints": [], "rollbacks": []}


def print_tables(statistics, capsys):
    show(*(part for part in format_details(statistics) if not isinstance(part, str)))
    return capsys.readouterr().out


@pytest.mark.parametrize(
    "sets", [[], ["seen", "unseen"], [f"set{n}" for n in range(9)], ["x" * 150, "保留的任务" * 9, "short"]]
)
def test_the_tables_fit_100_columns_and_keep_each_figure_whole(sets, capsys):
    statistics = make_statistics(sets)
    printed = print_tables(statistics, capsys)
    assert max(map(cell_len, printed.splitlines())) <= 100
    assert printed.count("1000000") == 4
    for entry in statistics["cycles"]:
        for figures in entry["eval"].values():
            assert f"{figures['greedy']:.3f} [0.012, 0.500]" in printed
            assert f"{figures['pass_at_1']:.3f} [0.034, 0.600]" in printed


def test_held_out_sets_that_fit_share_a_table_and_their_names_are_no_markup(capsys):
    printed = print_tables(make_statistics(["[/b]", "[red]"]), capsys)
    titles = "cycle [/b] greedy [/b] pass@1 [red] greedy [red] pass@1"
    assert titles.split() in [line.split() for line in printed.splitlines()]


def test_the_time_that_no_part_accounts_for_is_other(capsys):
    show(build_time_table({"start": 1.0, "proofs": 2.0, "wait": 3.0, "stop": 0.01, "wall_clock": 10.0}))
    rows = [" ".join(line.split()) for line in capsys.readouterr().out.splitlines() if "%" in line]
    assert rows == [
        *("start 1.0 10%", "wait for verdicts 3.0 30%", "sync checks 2.0 20%"),
        *("other 4.0 40%", "wall clock 10.0 100%"),
    ]


def test_the_markdown_table_has_every_column():
    titles, _, first, _ = (line.strip("| ").split(" | ") for line in markdown(make_statistics(["a"])).split("\n"))
    row = dict(zip(titles, first, strict=True))
    assert (row["cycle"], row["kept"], row["sync s"]) == ("1", "1000000", "123456.7")
    assert row["a pass@1"] == "0.150 [0.034, 0.600]"

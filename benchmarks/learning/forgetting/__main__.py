"""The experiment's commands. torch and vLLM are imported only by the processes that use them."""

from __future__ import annotations

import argparse
import logging
import math
import os
import time
from pathlib import Path

from benchmarks.learning import forgetting
from benchmarks.learning.forgetting.arms import ARMS, REPLAY
from benchmarks.learning.forgetting.folder import Folder
from benchmarks.learning.forgetting.report import RECIPES, print_lost, print_report
from benchmarks.learning.forgetting.run import run
from benchmarks.learning.forgetting.tasks import CHOOSING_SETS, FINAL_SETS, GENERAL_SETS, prepare
from benchmarks.learning.forgetting.verdicts import judge_answers
from haloforge.core.cpus import count_cpus

ARMS_BY_NAME = {arm.name: arm for arm in ARMS}
TRAINERS = 6
JUDGING_CORES = 4


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=forgetting.__doc__, formatter_class=argparse.RawTextHelpFormatter)
    commands = parser.add_subparsers(dest="command", required=True)
    preparing = commands.add_parser("prepare", help="write the task files; needs HALOFORGE_TEST_DATA")
    running = commands.add_parser("run", help="train and measure the arms, in 60 GB of a GPU and on 12 cores")
    reporting = commands.add_parser("report", help="make the missing verdicts, and print the tables")
    listing = commands.add_parser("lost", help="print the tasks that the base solves and an arm does not")
    working = commands.add_parser("work", help="one of the processes that `run` starts")

    working.add_argument("role", choices=("sampler", "trainer", "judge"))
    for command in (preparing, running, reporting, listing, working):
        command.add_argument("folder", type=os.path.abspath)
    for command in (running, reporting, working):
        command.add_argument("--python", type=os.path.abspath, required=True, help="an environment with portion")
    for command in (running, working):
        command.add_argument("--model", type=os.path.abspath, required=True, help="the base model's folder")
        command.add_argument("--arms", nargs="+", choices=ARMS_BY_NAME, default=list(ARMS_BY_NAME), metavar="ARM")

    preparing.add_argument("--limit", type=int, help="the most tasks in a set, for a rehearsal")
    running.add_argument("--minutes", type=float, required=True)
    running.add_argument("--trainers", type=int, default=TRAINERS, help="each takes a core and 7 GB of the GPU")
    reporting.add_argument("--minutes", type=float, default=math.inf, help="begin to judge no set after this time")
    reporting.add_argument("--against", choices=RECIPES, default=REPLAY.recipe, metavar="ARM")
    listing.add_argument("arm", choices=ARMS_BY_NAME, metavar="ARM")
    listing.add_argument("--sets", nargs="+", choices=CHOOSING_SETS + FINAL_SETS, default=GENERAL_SETS)
    working.add_argument("--deadline", type=float, required=True)
    working.add_argument("--cautious", action="store_true", help="do without CUDA graphs and expandable segments")
    return parser.parse_args()


def work(folder: Folder, options: argparse.Namespace) -> None:
    if options.role == "sampler":
        from benchmarks.learning.forgetting.sampler import serve

        serve(folder, options.model, is_eager=options.cautious)
    elif options.role == "trainer":
        if not options.cautious:
            # Every step has another shape, which would fragment a trainer's small share of the memory.
            os.environ["PYTORCH_CUDA_ALLOC_CONF"] = "expandable_segments:True"
        from benchmarks.learning.forgetting.trainer import Trainer

        arms = [ARMS_BY_NAME[name] for name in options.arms]
        Trainer(folder, options.model, options.deadline).work(arms)
    else:
        judge_answers(folder, options.python, min(JUDGING_CORES, count_cpus()), options.deadline, follows=True)


def main() -> None:
    options = parse_options()
    folder = Folder(Path(options.folder))
    logging.basicConfig(format="%(asctime)s %(message)s", datefmt="%H:%M:%S")
    logging.getLogger(forgetting.__name__).setLevel(logging.INFO)

    if options.command == "prepare":
        prepare(folder, options.limit)
    elif options.command == "run":
        arms = [arm for arm in ARMS if arm.name in options.arms]
        run(folder, arms, options.model, options.python, options.minutes, options.trainers)
    elif options.command == "report":
        judge_answers(folder, options.python, count_cpus(), deadline=time.time() + 60 * options.minutes)
        print_report(folder, options.against)
    elif options.command == "lost":
        print_lost(folder, ARMS_BY_NAME[options.arm], options.sets)
    else:
        work(folder, options)


if __name__ == "__main__":
    main()

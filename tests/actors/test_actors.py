"""What Ray brings: folders that are transferred whole, verifiers that are replaced, code that is compared."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
from dataclasses import replace

import pytest
import ray

from haloforge.actors import folders
from haloforge.actors.calls import await_result
from haloforge.actors.cluster import check_code, connect, pin_to_node
from haloforge.actors.folders import IncomingFolder, read_folder
from haloforge.actors.pool import VerifierPool
from haloforge.actors.trainer import RayTrainer
from haloforge.core.cpus import count_cpus
from haloforge.core.errors import BadInput, ProcessLost, RunStopped
from haloforge.core.records import COMPILED, INFRA_ERROR, PASSED, REWARD_KIND, Answer, Case, Sample, Task
from haloforge.judge.code_digest import digest_code
from haloforge.trainer.plan import UpdatePlan
from haloforge.trainer.settings import TrainerSettings

pytestmark = pytest.mark.xdist_group("actors")

DOUBLE = '#include <stdio.h>\nint main(void) { int n; scanf("%d", &n); printf("%d\\n", 2 * n); }\n'
TASK = Task("double", "double n", "c", (Case("2\n", "4\n"), Case("5\n", "10\n")))
STAGE = """from haloforge.judge.verifiers import Verifier, VerifyResult

class NoScanf(Verifier):
    def verify(self, code):
        return VerifyResult('scanf' not in code, 0.25)
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """One Ray for all tests of this file, started in a folder with a class of a user's."""
    place = tmp_path_factory.mktemp("started-in")
    (place / "my_stage.py").write_text(STAGE)
    with pytest.MonkeyPatch.context() as changed:
        changed.delenv("RAY_ADDRESS", raising=False)
        changed.chdir(place)
        with connect("test-actors") as made:
            yield made


def sample(index: int, text: str = DOUBLE) -> Sample:
    return Sample(f"1/double/{index}", "double", 1, index, text, (1,), (2,), "stop")


@pytest.mark.parametrize("size", [1, 7, 1000])
def test_a_folder_arrives_byte_for_byte_in_chunks_of_any_size(tmp_path, monkeypatch, size):
    monkeypatch.setattr(folders, "CHUNK_BYTES", size)
    content = {"a.bin": os.urandom(100), "deep/er/b.json": b"{}", "empty": b""}
    for name, data in content.items():
        (tmp_path / "there" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "there" / name).write_bytes(data)
    arriving = IncomingFolder(tmp_path / "here")
    for chunk in read_folder(tmp_path / "there"):
        assert len(chunk[1]) <= size
        assert not (tmp_path / "here").exists(), "nothing is there before all of it is"
        arriving.add(chunk)
    arriving.finish()
    found = {
        str(f.relative_to(tmp_path / "here")): f.read_bytes() for f in (tmp_path / "here").rglob("*") if f.is_file()
    }
    assert found == content


@pytest.mark.parametrize("name", ["../evil", "/etc/evil", "a/../../evil"])
def test_a_folder_cannot_write_outside_itself(tmp_path, name):
    with pytest.raises(ValueError, match="inside"):
        IncomingFolder(tmp_path / "here").add((name, b"x"))


def test_an_actor_with_other_code_is_refused_by_name():
    described = {"host": "b", "node": "10.0.0.7", "code": digest_code()}
    check_code("generator-0", described)
    with pytest.raises(RunStopped, match=r"generator-0 on b \(10\.0\.0\.7\)"):
        check_code("generator-0", {**described, "code": "0" * 64})


def test_verifiers_verify_report_and_are_replaced_when_they_die(cluster):
    async def play() -> None:
        pool = VerifierPool([cluster.nodes[0]], "execution", {"cpu_s": 2.0})
        (described,) = await pool.start()
        assert described["level"] == "ns"
        first = await pool.verify(sample(0), TASK)
        assert (first.status, first.passed, first.total) == (PASSED, 2, 2)
        assert sum(pool.busy_seconds().values()) > 0
        asked = [asyncio.ensure_future(pool.verify(sample(i), TASK)) for i in range(1, 5)]
        await asyncio.sleep(0.05)
        os.kill(described["pid"], signal.SIGKILL)
        assert [r.status for r in await asyncio.gather(*asked)] == [PASSED] * 4

    asyncio.run(play())


def test_when_a_node_is_gone_the_verifiers_of_the_others_go_on(cluster, monkeypatch):
    """The second node is the first one under another id; it is taken for gone when its verifier is killed."""
    if count_cpus() < 2:
        pytest.skip("two verifiers need two cores")

    async def play() -> None:
        here = cluster.here
        second = replace(here, id="second")
        monkeypatch.setattr("haloforge.actors.verifier.pin_to_node", lambda node: pin_to_node(here))
        pool = VerifierPool([second, here], "execution", {"cpu_s": 2.0})
        described = await pool.start()
        os.kill(described[0]["pid"], signal.SIGKILL)
        asked = [pool.verify(sample(i), TASK) for i in range(6)]
        assert [r.status for r in await asyncio.gather(*asked)] == [PASSED] * 6
        os.kill(described[1]["pid"], signal.SIGKILL)
        monkeypatch.setattr("haloforge.actors.pool.is_alive", lambda node: False)
        with pytest.raises(RunStopped, match=r"is gone and no verifier is left"):
            await pool.verify(sample(7), TASK)

    asyncio.run(play())


@pytest.mark.long
def test_a_users_verifier_class_runs_on_the_nodes_as_a_stage_of_a_chain(cluster):
    stages = [{"type": "execution"}, {"class": "my_stage:NoScanf"}]

    async def play() -> None:
        pool = VerifierPool([cluster.nodes[0]], "chain", {"stages": stages, "weights": [0.8, 0.2], "cpu_s": 2.0})
        await pool.start()
        result = await pool.verify(sample(0), TASK)
        assert (result.status, result.reward) == ("tests_failed", 0.8 + 0.2 * 0.25)

    asyncio.run(play())


def test_a_reward_function_scores_on_a_node_that_lacks_its_files(cluster, tmp_path):
    """The node is this machine, after the files are gone from it."""
    folder = tmp_path / "mine"
    folder.mkdir()
    (folder / "prices.py").write_text("PER_LETTER = -2\n")
    (folder / "brevity.py").write_text(
        "from prices import PER_LETTER\n"
        "def is_short(completions, **columns):\n"
        "    return [PER_LETTER * len(completion) for completion in completions]\n"
    )
    task = Task("say", "Say it.", tests_kind=REWARD_KIND)

    async def play() -> None:
        pool = VerifierPool([cluster.nodes[0]], f"{folder}/brevity.py:is_short", {})
        shutil.rmtree(folder)
        await pool.start()
        results = await pool.score_batch([Answer("it", task), Answer("it is", task)])
        assert [result.reward for result in results] == [-4, -10]

    asyncio.run(play())


@pytest.mark.long
def test_a_fault_of_ours_is_tried_again_and_then_told_as_ours(cluster):
    async def play() -> None:
        pool = VerifierPool([cluster.nodes[0]], "gcc", {})
        await pool.start()
        broken = Task("double", "double n", "c", cflags="'")  # a quote that does not close: our parsing fails
        result = await pool.verify(sample(0), broken)
        assert (result.status, result.reward) == (INFRA_ERROR, None)
        assert result.error
        assert (await pool.verify(sample(1), Task("double", "double n", "c"))).status == COMPILED

    asyncio.run(play())


@pytest.mark.long
def test_an_error_inside_an_actor_arrives_as_ours_named_by_actor_and_node(cluster, tmp_path):
    """A base that breaks after it was checked: the trainer's BadInput, one line long, with exit code 2."""
    settings = TrainerSettings(model_dir=str(tmp_path / "gone"))

    async def play() -> None:
        trainer = RayTrainer(settings, UpdatePlan(learning_rate=1e-3), pin_to_node(cluster.nodes[0]), {})
        with pytest.raises(BadInput) as error:
            await trainer.start()
        told = str(error.value)
        assert told.startswith(f"trainer-0 on node {cluster.nodes[0].ip}: ")
        assert "gone is not a model folder" in told
        assert "Traceback" not in told

    asyncio.run(play())


@pytest.mark.long
def test_an_error_that_nobody_foresaw_names_its_actor_too_and_stops_the_run(cluster):
    class Odd:
        def go(self) -> None:
            raise ZeroDivisionError("by zero")

    async def play() -> None:
        actor = ray.remote(Odd).options(num_cpus=0).remote()
        with pytest.raises(RunStopped, match=r"odd-0 on node [\d.]+: ZeroDivisionError\('by zero'\)"):
            await await_result(actor.go.remote(), "odd-0")
        ray.kill(actor)
        told = "ZeroDivisionError"
        while "ZeroDivisionError" in told:  # a call may still get through
            with pytest.raises(RunStopped) as error:
                await await_result(actor.go.remote(), "odd-0")
            told = str(error.value)
        assert told.startswith("odd-0 died: ")
        assert error.type is ProcessLost

    asyncio.run(play())

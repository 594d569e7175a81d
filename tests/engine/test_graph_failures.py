"""An engine whose start hangs or crashes with graphs starts without them, and so does the next. vLLM is a fake."""

from __future__ import annotations

import multiprocessing
import os
import time

import pytest

from haloforge.core.errors import ProcessLost
from haloforge.engine import vllm_internals
from haloforge.engine.engine import VllmEngine
from haloforge.engine.graph_failures import REMEMBERED_S, GraphFailure
from haloforge.engine.settings import EngineSettings

HIP_ERROR = "torch.AcceleratorError: HIP error: operation not permitted when stream is capturing"
HANG = "hang"
SIGNAL = ""
"""A process that a signal kills prints no error."""


class FakeStarts:
    """Stands in for vLLM's start, which fails as it is told to with and without graphs."""

    def __init__(self, scratch):
        self.scratch = scratch
        self.with_graphs = None
        self.without_graphs = None
        self.tries = []

    def start_engine(self, arguments, forks):
        is_eager = arguments["enforce_eager"]
        self.tries.append("eager" if is_eager else "graphs")
        failure = self.without_graphs if is_eager else self.with_graphs
        if failure is None:
            return

        if failure == HANG:
            warm_up = multiprocessing.get_context("fork").Process(target=time.sleep, args=(20,))
            warm_up.start()
            warm_up.join()
            assert warm_up.exitcode != 0, "nothing ended the start"
        else:
            os.write(2, f"{failure}\n".encode())
        raise RuntimeError("Engine core initialization failed. See root cause above.")

    def launch(self, model="model"):
        """Launch a new engine, as a run does after a restart."""
        self.tries.clear()
        engine = VllmEngine(EngineSettings(model))
        engine._scratch = str(self.scratch)
        engine._launch({"enforce_eager": False})
        return engine


@pytest.fixture
def starts(tmp_path, home, monkeypatch):
    fake = FakeStarts(tmp_path)
    monkeypatch.setattr(vllm_internals, "start_engine", fake.start_engine)
    monkeypatch.setenv("VLLM_ENGINE_READY_TIMEOUT_S", "600")
    return fake


@pytest.fixture
def _short_limit(starts, monkeypatch):
    monkeypatch.setattr("haloforge.engine.engine.DEATH_CHECK_INTERVAL_S", 0.05)
    monkeypatch.setenv("VLLM_ENGINE_READY_TIMEOUT_S", "0.1")


@pytest.mark.parametrize("failure", [HIP_ERROR, "torch._inductor.exc.InductorError: no kernel", SIGNAL])
def test_a_start_that_crashes_is_tried_without_graphs(starts, caplog, failure):
    starts.with_graphs = failure
    assert starts.launch().settings.enforce_eager
    assert starts.tries == ["graphs", "eager"]
    assert failure in caplog.text
    assert "now runs without graphs, as with generation.enforce_eager: true" in caplog.text


@pytest.mark.usefixtures("_short_limit")
def test_a_start_that_hangs_is_killed_and_the_next_engine_does_not_wait_for_it(starts, caplog):
    starts.with_graphs = HANG
    assert starts.launch().settings.enforce_eager
    assert starts.tries == ["graphs", "eager"]

    assert starts.launch().settings.enforce_eager
    assert starts.tries == ["eager"]
    assert f"delete {GraphFailure('model').file}" in caplog.messages[-1]


@pytest.mark.usefixtures("_short_limit")
def test_a_start_that_also_hangs_without_graphs_is_a_lost_process(starts):
    starts.with_graphs = starts.without_graphs = HANG
    with pytest.raises(ProcessLost, match="did not start within"):
        starts.launch()


def test_a_crash_is_remembered_even_if_the_gpu_has_not_recovered_for_the_second_try(starts):
    starts.with_graphs = starts.without_graphs = HIP_ERROR
    with pytest.raises(RuntimeError):
        starts.launch()

    starts.without_graphs = None
    starts.launch()
    assert starts.tries == ["eager"]


def test_graphs_are_tried_again_for_another_model_and_after_a_day(starts):
    starts.with_graphs = HIP_ERROR
    starts.launch()
    starts.with_graphs = None

    starts.launch("another model")
    assert starts.tries == ["graphs"]

    yesterday = time.time() - REMEMBERED_S - 1
    os.utime(GraphFailure("model").file, (yesterday, yesterday))
    starts.launch()
    assert starts.tries == ["graphs"]


@pytest.mark.parametrize(
    ("failure", "tries"), [("ValueError: no LoRA for Falcon", ["graphs"]), (SIGNAL, ["graphs", "eager"])]
)
def test_graphs_are_not_blamed_for_a_failure_that_comes_without_them_too(starts, failure, tries):
    starts.with_graphs = starts.without_graphs = failure
    with pytest.raises(RuntimeError):
        starts.launch()
    assert starts.tries == tries
    assert GraphFailure("model").recall() is None


def test_a_home_that_cannot_be_written_does_not_stop_the_start(starts, home):
    home.write_text("a file in the folder's place")
    starts.with_graphs = HIP_ERROR
    assert starts.launch().settings.enforce_eager

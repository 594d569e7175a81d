"""The stand-in itself: it computes what a CPU does, keeps its account, and tells of a kernel that it left out."""

from __future__ import annotations

import pytest

from haloforge.hardware.devices import GIB
from tests.support.tiny_models import build_model

pytestmark = pytest.mark.long

COMPARE_GRADIENTS = """
import sys, torch
from transformers import AutoModelForCausalLM

gradients = []
for device in ("cpu", "cuda"):
    model = AutoModelForCausalLM.from_pretrained(sys.argv[1]).to(device)
    tokens = torch.arange(60, device=device).view(2, 30)
    model(tokens, labels=tokens).loss.backward()
    gradients.append([weight.grad.cpu() for weight in model.parameters()])
torch.testing.assert_close(*gradients)
"""
ALLOCATE = """
import ctypes, sys
print(ctypes.CDLL("libcudart.so.13").cudaMalloc(ctypes.byref(ctypes.c_void_p()), ctypes.c_size_t(int(sys.argv[1]))))
"""


def test_a_models_gradients_are_those_of_the_cpu(machine):
    machine.run("python", "-c", COMPARE_GRADIENTS, build_model(machine.folder / "model"))
    assert machine.read_ledger()


def test_a_kernel_that_nothing_computes_fails_the_test(machine):
    with pytest.raises(AssertionError, match=r"not computed: .*spin_kernel"):
        machine.run("python", "-c", "import torch; torch.cuda._sleep(1)")


def test_a_card_gives_no_more_than_it_has_and_each_has_its_own_account(machine):
    machine.cards = 2
    assert machine.run("python", "-c", ALLOCATE, str(24 * GIB)) == "2\n"  # cudaErrorMemoryAllocation
    assert machine.run("env", "CUDA_VISIBLE_DEVICES=1", "python", "-c", ALLOCATE, str(20 * GIB)) == "0\n"
    assert {booking.card for booking in machine.read_ledger() if booking.all_bytes > GIB} == {1}

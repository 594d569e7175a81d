"""What is checked before a training whose model will be exported."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from haloforge.core.errors import BadInput, MissingTool
from haloforge.export import llama_cpp, preflight
from haloforge.hardware.devices import GIB
from haloforge.hardware.packages import read_pins
from haloforge.model.known import find_known_model


@pytest.mark.parametrize(
    ("disk_gb", "ram_gib", "absent", "error", "said"),
    [
        (40, 32, "g++", BadInput, r"needs up to 45\.7 GB, and \S+ has 40\.0 GB left"),
        (50, 6, "g++", BadInput, r"needs 7\.5 GiB of RAM, and this machine has 6\.0"),
        (50, 16, "g++", MissingTool, r"has no g\+\+"),
        (50, 16, "xllamacpp", MissingTool, "pip install xllamacpp=="),
        (50, 16, "this release", MissingTool, r"does not work with xllamacpp 2026\.\S+: pip install"),
        (50, 16, "source", MissingTool, "cannot be fetched.*no network"),
    ],
)
def test_what_a_7b_export_lacks_is_named(tmp_path, monkeypatch, disk_gb, ram_gib, absent, error, said):
    monkeypatch.setenv("HALOFORGE_HOME", str(tmp_path))
    monkeypatch.setattr(llama_cpp, "INSTALLED", tmp_path / "installed")
    if absent == "this release":
        monkeypatch.setattr(llama_cpp, "VERSION", "1.0")
    if absent != "source":
        (source := llama_cpp.INSTALLED / f"llama.cpp-{llama_cpp.VERSION}").mkdir(parents=True)
        (source / llama_cpp.CONVERTER).touch()
    monkeypatch.setattr("shutil.which", lambda name: None if name == absent else name)
    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(free=disk_gb * 10**9))
    monkeypatch.setattr(preflight, "measure_hardware", lambda: SimpleNamespace(total_ram=ram_gib * GIB))
    monkeypatch.setattr("importlib.util.find_spec", lambda name: None if name == absent else name)
    monkeypatch.setattr(llama_cpp, "run_program", lambda *_, **__: SimpleNamespace(returncode=1, stderr="no network"))
    with find_known_model("qwen2.5-coder", "7b").folder() as model, pytest.raises(BadInput, match=said) as raised:
        preflight.check_export_needs(model, tmp_path / "not/there")
    assert raised.type is error


@pytest.mark.parametrize("profile", ["cpu", "cuda", "rocm"])
def test_every_profile_has_the_runtime_of_the_converters_release(profile):
    assert read_pins(profile)["xllamacpp"] == llama_cpp.VERSION

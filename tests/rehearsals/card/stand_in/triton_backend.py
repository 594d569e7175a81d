"""Has Triton compile its kernels for the host. The stand-in's driver loads such a library in place of a cubin."""

import functools
import re
import subprocess
import tempfile
from pathlib import Path

from .triton_to_c import Translator

GCC_OPTIONS = "-O1 -ftree-vectorize -march=native -fwrapv -fno-strict-aliasing -fno-math-errno -fno-trapping-math -w"
METADATA = {
    "shared": 0,
    "tmem_size": 0,
    "global_scratch_size": 0,
    "global_scratch_align": 1,
    "profile_scratch_size": 0,
    "profile_scratch_align": 1,
    "tensordesc_meta": [],
}
"""What the replaced stages would tell Triton's launcher."""


def write_source(ttir, metadata):
    text = ttir.str_nodebug()
    metadata.update(METADATA, name=re.search(r"tt.func public @(\w+)", text)[1])
    return Translator(text).translate()


def compile_source(source, _metadata):
    with tempfile.TemporaryDirectory() as folder:
        library = Path(folder, "kernel.so")
        command = ["gcc", *GCC_OPTIONS.split(), "-shared", "-fPIC", "-xc", "-", "-lm", "-Wl,-z,defs", "-o", library]
        subprocess.run(command, input=source, text=True, check=True)
        return library.read_bytes()


def replace_stages(compiler_module):
    """Replace the stages after Triton's first IR. The C source takes the place of the PTX."""
    add_stages = compiler_module.CUDABackend.add_stages

    @functools.wraps(add_stages)
    def add_host_stages(backend, stages, options, language):
        add_stages(backend, stages, options, language)
        del stages["ttgir"], stages["llir"]
        stages.update(ptx=write_source, cubin=compile_source)

    compiler_module.CUDABackend.add_stages = add_host_stages

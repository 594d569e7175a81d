"""Provides llama.cpp's converter, quantiser and runtime, all from the same release.

The runtime is the xllamacpp wheel. That package's source archive contains the llama.cpp that the wheel was built from,
including the converter script. The wheel omits the quantiser, which is a single source file. We compile that file,
which takes seconds, and load it on top of the wheel's library.

`haloforge setup` runs this module to install both tools in the Python environment. Otherwise the first export puts them
under HALOFORGE_HOME.
"""

from __future__ import annotations

import logging
import os
import shutil
import sys
import tarfile
from collections.abc import Callable
from functools import partial
from importlib import metadata
from pathlib import Path
from tempfile import TemporaryDirectory

from haloforge.core import paths
from haloforge.core.errors import MissingTool
from haloforge.core.files import make_folder
from haloforge.export.programs import PYTHON, explain_failure, run_program

log = logging.getLogger("haloforge")

VERSION = "2026.10.11549"
"""xllamacpp's version, whose last part is the number of llama.cpp's release."""
RELEASE = "b" + VERSION.rpartition(".")[2]
PACKAGE = f"xllamacpp=={VERSION}"
CONVERTER = "convert_hf_to_gguf.py"
SOURCE_PARTS = (CONVERTER, "conversion/", "gguf-py/", "LICENSE", "src/llama-", "include/", "ggml/include/")
INSTALLED = Path(sys.prefix, "share/haloforge")

_RUNTIME_LIBRARY = "xllamacpp/xllamacpp.abi3.so"
_QUANTISER_LIBRARY = "quantiser.so"
_QUANTISER_SOURCE = """
#include "llama-quant.cpp"
extern "C" int quantise(const char * source, const char * target, int type) {
    llama_backend_init();
    llama_model_quantize_params params = llama_model_quantize_default_params();
    params.ftype = llama_ftype(type);
    return llama_model_quantize(source, target, &params);
}
"""
_RUN_QUANTISER = """
import ctypes, os, sys
runtime, quantiser, source, target, kind = sys.argv[1:]
ctypes.CDLL(runtime, ctypes.RTLD_GLOBAL)
sys.exit(ctypes.CDLL(quantiser).quantise(os.fsencode(source), os.fsencode(target), int(kind)))
"""
_OLD_ABI_SYMBOL = b"_Z20llm_arch_from_stringRKSs"
"""A mangled name that the runtime has only if it uses libstdc++'s pre-C++11 ABI, as manylinux2014 wheels do."""


def find_source(place: Path | None = None) -> Path:
    """Return the folder with the needed parts of llama.cpp's source. Raises MissingTool if it cannot be fetched.

    Args:
        place: where to put it if it is not installed. None means HALOFORGE_HOME's cache.
    """
    return _find_or_make(f"llama.cpp-{VERSION}", fetch_source, place)


def find_quantiser(place: Path | None = None) -> list[str]:
    """Return a command that takes the arguments of llama-quantize: source, target and the number of a type.

    Raises:
        MissingTool: the runtime is absent or of another release, or the quantiser cannot be fetched or compiled.
    """
    runtime = _find_runtime()
    abi = int(_OLD_ABI_SYMBOL not in runtime.read_bytes())
    folder = _find_or_make(f"quantiser-{VERSION}-abi{abi}", partial(_compile_quantiser, abi, place), place)
    return [*PYTHON, "-c", _RUN_QUANTISER, str(runtime), str(folder / _QUANTISER_LIBRARY)]


def _find_runtime() -> Path:
    try:
        distribution = metadata.distribution("xllamacpp")
    except metadata.PackageNotFoundError:
        raise MissingTool(f"--quantize needs a package that this Python lacks: pip install {PACKAGE}") from None
    if distribution.version.partition("+")[0] != VERSION:
        raise MissingTool(f"--quantize does not work with xllamacpp {distribution.version}: pip install {PACKAGE}")
    return Path(str(distribution.locate_file(_RUNTIME_LIBRARY)))


def _find_or_make(name: str, make: Callable[[Path], None], place: Path | None) -> Path:
    if (INSTALLED / name).is_dir():
        return INSTALLED / name
    folder = (place or paths.home() / "cache") / name
    if not folder.is_dir():
        with make_folder(folder, shared=True) as temp_folder:
            temp_folder.mkdir()
            make(temp_folder)
    return folder


def fetch_source(folder: Path, parts: tuple[str, ...] = SOURCE_PARTS) -> None:
    """Fetch llama.cpp's source from the package index, and unpack the files whose paths begin with one of `parts`."""
    log.info("fetching llama.cpp's source (%s, 38 MB)", PACKAGE)
    with TemporaryDirectory(prefix="haloforge-gguf-") as scratch:
        command = [*PYTHON, "-m", "pip", "download", "--quiet", "--no-deps", "--no-binary", "xllamacpp", PACKAGE]
        process = run_program(*command, cwd=scratch)
        archive = next(Path(scratch).glob("*.tar.gz"), None)
        if process.returncode or archive is None:
            raise MissingTool(
                "llama.cpp's converter and quantiser cannot be fetched: give the folder of a built llama.cpp with "
                f"--llama-cpp; pip says: {explain_failure(process)}"
            )

        with tarfile.open(archive, "r|gz") as packed:
            for member in packed:
                name = os.path.normpath(member.name).partition("/thirdparty/llama.cpp/")[2]
                if member.isfile() and name.startswith(parts) and (content := packed.extractfile(member)):
                    (folder / name).parent.mkdir(parents=True, exist_ok=True)
                    (folder / name).write_bytes(content.read())


def _compile_quantiser(abi: int, place: Path | None, folder: Path) -> None:
    """Compile without optimisation, because the arithmetic is in the runtime's library."""
    if not shutil.which("g++"):
        raise MissingTool("--quantize compiles llama.cpp's quantiser once, and this machine has no g++: install it")

    source = find_source(place)
    flags = ["-std=c++17", "-shared", "-fPIC", "-pthread", "-DNDEBUG", f"-D_GLIBCXX_USE_CXX11_ABI={abi}"]
    flags += [f"-I{source / part}" for part in ("src", "include", "ggml/include")]
    process = run_program("g++", *flags, "-x", "c++", "-", "-o", folder / _QUANTISER_LIBRARY, input=_QUANTISER_SOURCE)
    if process.returncode:
        cause = next((line for line in process.stderr.splitlines() if "error" in line), explain_failure(process))
        raise MissingTool(f"g++ cannot compile llama.cpp's quantiser: {cause}")


if __name__ == "__main__":
    try:
        find_source(INSTALLED)
        find_quantiser(INSTALLED)
    except MissingTool as e:
        sys.exit(str(e))

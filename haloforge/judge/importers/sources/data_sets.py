"""Reads data sets with the `datasets` package: those on the hub, and folders in its layouts.

Only this module imports `datasets`, and only when it is used. The required version runs no data set's script,
and lets no data set on the hub take rows from outside of its repository.
"""

from __future__ import annotations

import logging
import re
import tempfile
from collections.abc import Collection, Generator, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput, HaloforgeError, MissingTool
from haloforge.core.hub import translate_hub_errors
from haloforge.core.usage_reports import turn_off_usage_reports
from haloforge.judge.importers.sources import hub_layouts
from haloforge.judge.importers.sources.features import name_labels
from haloforge.judge.importers.sources.files import check_rows, is_data_file, make_refusal, read_text_rows
from haloforge.judge.importers.sources.hub_names import SCHEME, HubName
from haloforge.judge.importers.sources.padding import drop_padding
from haloforge.judge.tasks.values import Row, convert_types

_log = logging.getLogger(__name__)

DEFAULT_SPLIT = "train"
VALIDATION_SPLIT = "validation"
_MIN_VERSION = "5.2"
_SAVED_SPLITS_FILE = "dataset_dict.json"
_HIDDEN_CARD = ".huggingface.yaml"
"""It may have the settings that are usually in README.md."""
_SAVED_SET_FILES = ("state.json", "dataset_info.json")
_BOOKKEEPING = re.compile(r"cache-\w+\.arrow|dataset_(?:dict|infos?)\.json")
_MAX_NAMES_SHOWN = 20
_MAX_CSV_COLUMNS = 1000
_MAX_WHOLE_CSV_BYTES = 8 << 20
"""files.py reads a CSV file whole, so the first rows of a larger one are left to `datasets`."""


def is_saved_set(folder: Path) -> bool:
    """Whether `save_to_disk` wrote the folder, for a Dataset or a DatasetDict."""
    return (folder / _SAVED_SPLITS_FILE).is_file() or all((folder / name).is_file() for name in _SAVED_SET_FILES)


def is_bookkeeping(file: Path) -> bool:
    """Whether `datasets` wrote the file beside a data set's own. The results of `map` would repeat its rows."""
    return bool(_BOOKKEEPING.fullmatch(file.name)) or (file.name in _SAVED_SET_FILES and is_saved_set(file.parent))


def read_arrow_rows(path: Path) -> Iterator[Row]:
    """Yield the rows of a folder from `save_to_disk`, or of an Arrow file. Raises BadInput or MissingTool."""
    datasets = _import_datasets(path)
    with _explain_errors(path):
        rows = datasets.load_from_disk(str(path)) if path.is_dir() else datasets.Dataset.from_file(str(path))
        if isinstance(rows, datasets.DatasetDict):
            rows = rows[_choose_split(path, rows, "", f"name the folder of one, such as {path / min(rows)}")]
        yield from _iterate(rows.with_format(None))  # a saved format may hide columns, or ask for tensors


def choose_shards(folder: Path, files: Sequence[Path], shards: Sequence[Path]) -> list[Path]:
    """Return those of the folder's shards that belong to its default split. Raises as `read_arrow_rows`.

    The folder's README.md may say which these are. Otherwise their names do, as on the hub.

    Args:
        files: all files of the folder, among them the shards.
    """
    advice = f"name the files that you want by a pattern, such as '{folder}/NAME*'"
    splits = _sort_into_splits(folder, files, advice)
    split = _choose_split(folder, splits, "", advice)
    chosen = [shard for shard in shards if shard in splits[split]]
    others = [shard for shard in shards if not any(shard in members for members in splits.values())]

    # Among unrelated files, one called evaluation.jsonl would make the only split.
    if not chosen or (others and split != DEFAULT_SPLIT):
        raise BadInput(f"cannot tell which files of {folder} have its rows; {advice}")
    if others:
        example = others[0].relative_to(folder)
        _log.warning("%s: files of no split are not read: %d, such as %s; %s", folder, len(others), example, advice)
    return chosen


def list_validation_files(folder: Path, files: Sequence[Path]) -> set[Path]:
    """Return those of the folder's files that are its split `validation`, if it has one beside `train`."""
    splits = _sort_into_splits(folder, files, "name the files that you want")
    return splits.get(VALIDATION_SPLIT, set()) if DEFAULT_SPLIT in splits else set()


def _sort_into_splits(folder: Path, files: Sequence[Path], advice: str) -> dict[str, set[Path]]:
    """Return the files of each split, as `datasets` assigns them.

    It would not enter a linked folder, and would take a folder's name with [ or * for a pattern. So it is shown a
    temporary copy of the folder, in which each file is a link.
    """
    datasets = _import_datasets(folder)
    with tempfile.TemporaryDirectory() as temporary, _explain_errors(folder, advice):
        # `datasets` refuses a set that is made by a script, which it knows by the folder's name.
        copy = Path(temporary).resolve() / "copy" / re.sub(r"[][*?]", "_", folder.resolve().name)
        for file in (*files, *folder.glob(_HIDDEN_CARD)):
            link = copy / file.relative_to(folder)
            link.parent.mkdir(parents=True, exist_ok=True)
            if file.exists():
                link.symlink_to(file.resolve())
            else:
                link.touch()  # a broken link counts by its name, and is reported if it is read
        names_by_split = datasets.load_dataset_builder(str(copy), cache_dir=temporary).config.data_files

    return {
        str(split): {folder / Path(name).relative_to(copy) for name in names} for split, names in names_by_split.items()
    }


def stream_hub_rows(name: HubName, advice: str) -> Generator[Row, None, None]:
    """Yield the rows of a data set at `name.commit`, and download only as much as has been asked for.

    Args:
        advice: what to do without the hub, for messages.

    Raises:
        BadInput, MissingTool: the data set cannot be fetched or read.
    """
    with _open_on_hub(name, advice) as builder:
        if builder is None:
            yield from _stream_named_files(name)
            return

        splits = [*map(str, builder.config.data_files)]
        split = _choose_split(name.repo, splits, name.split, "choose one with :split=NAME")

        files = builder.config.data_files[split]
        hub_layouts.warn_if_partial(name, files)
        if _are_plain_text(builder, files, bool(name.limit)):
            yield from _stream_text_files(files)
        else:
            yield from _stream_split(builder, split, bool(name.limit))


def _stream_named_files(name: HubName) -> Iterator[Row]:
    for address in hub_layouts.find_named_files(name):
        if address.endswith(".parquet"):
            builder = _import_datasets(name.repo).load_dataset_builder("parquet", data_files=address)
            yield from _stream_split(builder, DEFAULT_SPLIT, bool(name.limit))
        else:
            yield from _stream_text_files([address])


def list_hub_splits(name: HubName) -> list[str]:
    """Return the splits of a data set at `name.commit`. Raises as `stream_hub_rows`."""
    with _open_on_hub(name, "") as builder:
        return [DEFAULT_SPLIT] if builder is None else [*map(str, builder.config.data_files)]


@contextmanager
def _open_on_hub(name: HubName, advice: str) -> Iterator[Any]:
    """Yield the data set's builder, or None if it has a script, and explain the errors of the block."""
    datasets = _import_datasets(name.repo)
    address = f"{SCHEME}datasets/{name.repo}"
    with _explain_errors(name.repo), translate_hub_errors(name.repo, "data set", advice), _explain_absence(name):
        if hub_layouts.has_script(name):
            yield None
        else:
            selection = _select_files(datasets, address, name)
            yield datasets.load_dataset_builder(address, revision=name.commit, **selection)


def _are_plain_text(builder: Any, addresses: Sequence[str], is_limited: bool) -> bool:
    """Whether the files are JSON or CSV for which the data set's README.md gives no instructions."""
    from huggingface_hub import HfFileSystem

    config = builder.config
    if not all(map(is_data_file, addresses)):
        return False
    if builder.name == "json":
        return not config.field
    if builder.name != "csv" or builder.info.features or config.names or config.skiprows or config.sep not in ",;\t":
        return False
    return not is_limited or HfFileSystem().size(addresses[0]) <= _MAX_WHOLE_CSV_BYTES


def _stream_text_files(addresses: Iterable[str]) -> Iterator[Row]:
    """Parse JSON and CSV as those of a local file.

    `datasets` would change expected answers to fit its columns: "2024-01-31" becomes a time, 1 becomes 1.0, and
    numbers lose digits.
    """
    import fsspec

    for address in addresses:
        path = Path(address.removeprefix(SCHEME))
        refuse = make_refusal(path)
        with fsspec.open(address, compression="infer", expand=False) as file:
            values = read_text_rows(file, path, "data set", refuse)
            yield from (row for _, row in check_rows(values, path, refuse))


def _stream_split(builder: Any, split: str, is_limited: bool) -> Iterator[Row]:
    config = builder.config
    config.decode_num_threads = 0  # these threads would decode images before `_iterate` can prevent it
    if builder.name == "parquet" and is_limited:
        from pyarrow.dataset import ParquetFragmentScanOptions

        # Arrow would download a whole file before its first row.
        config.fragment_scan_options = ParquetFragmentScanOptions(pre_buffer=False)

    # Keep the cells of CSV as texts. pandas would read 007 as 7.0, and NA as missing.
    has_text_cells = builder.name == "csv" and not builder.info.features
    if has_text_cells:
        config.converters = dict.fromkeys(range(_MAX_CSV_COLUMNS), str)
        config.na_filter = False

    for row in _iterate(builder.as_streaming_dataset(split)):
        yield {name: cell or None for name, cell in row.items()} if has_text_cells else row


def _select_files(datasets: Any, address: str, name: HubName) -> dict[str, Any]:
    """Return the arguments with which `datasets` reads the subset or the path that the name selects."""
    from huggingface_hub import HfFileSystem

    if name.path and name.subset:
        raise BadInput(f"both {name.path} and :subset={name.subset} select files of {name.repo}; leave one out")
    if name.path:
        is_folder = HfFileSystem().isdir(f"{hub_layouts.locate_root(name)}/{name.path}")
        return {"data_dir" if is_folder else "data_files": name.path}

    if name.revision == hub_layouts.PARQUET_BRANCH:
        files = hub_layouts.list_parquet_copy(name)
        default = min(files) if len(files) == 1 else "default" if "default" in files else None
        return {"data_files": dict(files[_choose_subset(name, files, default)])}

    subsets = datasets.get_dataset_config_names(address, revision=name.commit)
    default = None if name.subset else datasets.get_dataset_default_config_name(address, revision=name.commit)
    return {"name": _choose_subset(name, subsets, default)}


def _choose_subset(name: HubName, subsets: Collection[str], default: str | None) -> str:
    subset = name.subset or default
    if subset is None or subset not in subsets:
        problem = f"no subset {subset!r}" if subset else "several subsets"
        raise BadInput(f"{name.repo} has {problem}; choose one with :subset=NAME: {_list_names(subsets)}")
    return subset


def _choose_split(source: object, splits: Collection[str], wanted: str, advice: str) -> str:
    """Return the wanted split, or else the only one, or else `train`. Raises BadInput, which ends with the advice."""
    split = wanted or (min(splits) if len(splits) == 1 else DEFAULT_SPLIT)
    if split not in splits:
        raise BadInput(f"{source} has no split {split!r}, but {_list_names(splits)}; {advice}")
    if not wanted and len(splits) > 1:
        _log.info("%s has the splits %s; %s is read", source, _list_names(splits), split)
    return split


def _list_names(names: Collection[str]) -> str:
    shown = ", ".join([*names][:_MAX_NAMES_SHOWN])
    return shown if len(names) <= _MAX_NAMES_SHOWN else f"{shown} and {len(names) - _MAX_NAMES_SHOWN} more"


def _iterate(rows: Any) -> Iterator[Row]:
    """Yield the rows of a Dataset or an IterableDataset in JSON's types, with images as the bytes of their files."""
    _keep_media_encoded(rows.info.features)
    features = rows.info.features.to_dict() if rows.info.features else {}
    with closing(iter(rows)) as iterator:
        for row in iterator:
            yield _embed_remote_files(name_labels(drop_padding(convert_types(row), features), features))


def _keep_media_encoded(feature: Any) -> None:
    if isinstance(feature, dict):
        for member in feature.values():
            _keep_media_encoded(member)
    elif hasattr(feature, "feature"):  # a list
        _keep_media_encoded(feature.feature)
    elif hasattr(feature, "embed_storage"):
        feature.decode = False


def _embed_remote_files(value: Any) -> Any:
    """Download the images that a row has only as addresses on the hub, as the rows of a folder of images do."""
    if isinstance(value, list):
        return [*map(_embed_remote_files, value)]
    if not isinstance(value, dict):
        return value
    if value.keys() == {"bytes", "path"} and value["bytes"] is None and str(value["path"]).startswith(SCHEME):
        from huggingface_hub import HfFileSystem

        return {"bytes": HfFileSystem().read_bytes(value["path"]), "path": Path(value["path"]).name}
    return {key: _embed_remote_files(member) for key, member in value.items()}


def _import_datasets(source: object) -> Any:
    from packaging.version import Version

    missing = MissingTool(
        f"{source} is read with the package datasets, in version {_MIN_VERSION} or later: "
        "pip install 'haloforge[datasets]'. Files and patterns of JSONL or Parquet need no package"
    )
    turn_off_usage_reports()
    try:
        import datasets
    except ImportError as e:
        raise missing from e
    if Version(datasets.__version__) < Version(_MIN_VERSION):
        raise missing
    logging.getLogger("huggingface_hub.repocard").setLevel(logging.ERROR)  # it warns of every plain README.md
    return datasets


@contextmanager
def _explain_absence(name: HubName) -> Iterator[None]:
    """Report missing files as such. As an OSError, they would count as a lost connection."""
    try:
        yield
    except FileNotFoundError as e:
        files = f"files {name.path}" if name.path else "data files that can be read"
        raise BadInput(f"{name.repo} has no {files}, or is not open to you (hf auth login): {_quote(e)}") from e


@contextmanager
def _explain_errors(source: object, advice: str = "") -> Iterator[None]:
    """Turn any error into BadInput. For damaged files, `datasets` passes on those of Arrow, pandas and fsspec."""
    try:
        yield
    except HaloforgeError:
        raise
    except Exception as e:
        if "scripts are no longer supported" in str(e):
            raise BadInput(f"{source} is made by a script, and haloforge runs none. Name its data files") from e
        raise BadInput("; ".join(filter(None, (f"cannot read {source}: {_quote(e)}", advice)))) from e


def _quote(error: Exception) -> str:
    return " ".join(str(error).split())[:300] or type(error).__name__

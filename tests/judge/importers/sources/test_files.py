"""Files of rows as people save them: each form gives the same rows, or an error that names the cause."""

from __future__ import annotations

import codecs
import contextlib
import csv
import gzip
import io
import json
import lzma

import pyarrow
import pyarrow.parquet
import pytest
from hypothesis import given
from hypothesis import strategies as st

from haloforge import config as schema
from haloforge.core import texts
from haloforge.core.errors import BadInput
from haloforge.judge.importers.sources import files
from haloforge.judge.importers.sources.files import is_row_file, read_rows
from haloforge.judge.tasks.prompts import read_prompts

ROWS = [
    {"id": "a", "prompt": "Größe, “x”\u2028y", "tests": [{"input": "1\n", "output": "2\n"}]},
    {"id": "b", "prompt": 'two, "lines"\nof text', "tests": [{"input": "", "output": "é"}]},
]
LINES = "".join(json.dumps(row, ensure_ascii=False) + "\n" for row in ROWS)


def table(delimiter=",", header=("id", "prompt", "tests")):
    text = io.StringIO()
    writer = csv.writer(text, delimiter=delimiter)
    writer.writerow(header)
    writer.writerows([row["id"], row["prompt"], json.dumps(row["tests"])] for row in ROWS)
    return text.getvalue()


FORMS = {
    "plain.jsonl": LINES.encode(),
    "mark.jsonl": codecs.BOM_UTF8 + LINES.encode(),
    "windows.jsonl": LINES.replace("\n", "\r\n\r\n").encode(),
    "mac.jsonl": LINES.replace("\n", "\r").encode(),
    "powershell.jsonl": LINES.encode("utf-16"),
    "big-endian.jsonl": codecs.BOM_UTF16_BE + LINES.encode("utf-16-be"),
    "array.json": json.dumps(ROWS).encode(),
    "indented.json": json.dumps(ROWS, indent=2).encode("utf-16"),
    "objects.json": "\n".join(json.dumps(row, indent=2) for row in ROWS).encode(),
    "lists.json": "\n".join(json.dumps([row], indent=2) for row in ROWS).encode(),
    "list-and-object.json": f"{json.dumps(ROWS[:1])}{json.dumps(ROWS[1])}".encode(),
    "packed.jsonl.gz": gzip.compress(LINES.encode()),
    "unpacked-by-a-browser.jsonl.gz": LINES.encode(),
    "packed.jsonl.xz": lzma.compress(LINES.encode()),
    "packed.jsonl.zst": pyarrow.compress(LINES.encode(), codec="zstd", asbytes=True),
    "table.csv": table().encode("utf-8-sig"),
    "semicolons.csv": table(";", ("ID", " Prompt", "Tests")).encode(),
    "tabs.tsv": table("\t").encode("utf-16"),
    "titled.csv": ("My tasks;;\n;;\n" + table(";") + ";;\n").encode(),
    "exported.csv": ("# Exported: 2026-01-02\n# Source: us\n" + table()).encode(),
    "packed.csv.gz": gzip.compress(table().encode()),
}


@pytest.mark.parametrize("name", FORMS)
def test_every_form_of_a_file_has_the_same_prompts(tmp_path, name):
    plain, other = tmp_path / "plain.jsonl", tmp_path / name
    plain.write_bytes(LINES.encode())
    other.write_bytes(FORMS[name])
    assert read_prompts(other) == read_prompts(plain)
    assert is_row_file(name)


def test_a_parquet_file_has_them_too(tmp_path):
    rows = [{**row, "time_limit_s": 2.5, "source": None} for row in ROWS]
    pyarrow.parquet.write_table(pyarrow.Table.from_pylist(rows), tmp_path / "rows.parquet")
    prompts = read_prompts(tmp_path / "rows.parquet")
    assert [(p.id, p.text, p.cases[0].expected_stdout, p.time_limit_s) for p in prompts] == [
        ("a", ROWS[0]["prompt"], "2\n", 2.5), ("b", ROWS[1]["prompt"], "é", 2.5)
    ]  # fmt: skip


def test_numbers_and_booleans_may_be_texts(tmp_path):
    (tmp_path / "rows.csv").write_text(
        "prompt,language,tests,time_limit_s,memory_mb,in_process\n"
        'Add.,py,"assert add(1, 2) == 3",0.5,64,TRUE\n'
        "Double.,c,\"[{'input': 2, 'output': 4}]\",,,\n"
    )
    add, double = read_prompts(tmp_path / "rows.csv")
    assert (add.time_limit_s, add.memory_mb, add.in_process, add.tests_kind) == (0.5, 64, True, "python")
    assert [(case.stdin, case.expected_stdout) for case in double.cases] == [("2", "4")]
    assert double.time_limit_s is None


@pytest.mark.parametrize(
    ("name", "data", "words"),
    [
        (
            "a.jsonl",
            LINES.encode("cp1252", "replace"),
            r"a\.jsonl is not UTF-8 .line 1.*CSV UTF-8.*iconv -f CP1252 -t UTF-8 .*a\.jsonl",
        ),
        ("a.csv", "prompt\nВыведи сумму".encode("cp1251"), r"is not UTF-8 \(line 2\)"),
        ("a.csv", table().encode("utf-32"), "is not UTF-8"),
        ("a.csv", "prompt\nsum".encode("utf-16-le"), "is not UTF-8.*iconv -f UTF-16LE"),
        ("a.jsonl", '{"prompt": "Größe"}\n{"prompt": "ü'.encode() + b'\xfc"}', r"is not UTF-8 \(line 2\)"),
        ("a.jsonl", b'{"prompt": "\xed\xa0\xbd"}', "is not UTF-8"),
        ("a.jsonl.zst", pyarrow.compress(LINES.encode(), codec="zstd", asbytes=True)[:-9], "damaged or cut off"),
        ("a.jsonl", b"\x89PNG\r\n\x1a\n\0\0", "is an image"),
        ("a.jsonl", b"\x7fELF\2\1\xff\0\xfe" * 9, "is not UTF-8"),
        ("a.csv", b"PK\3\4....", "a spreadsheet.*save the sheet as CSV"),
        ("a.jsonl.gz", gzip.compress(LINES.encode() * 99)[:-20], "damaged or cut off"),
        ("a.parquet", b"PAR1....", "cannot read the parquet file"),
        ("a.json", b'[{"prompt": "a"},\n{"prompt": "b"}', "ends inside of its list, at line 2"),
        ("a.json", b'[{"prompt": "a"},\n{"prompt" "b"}]', "line 2: not JSON"),
        ("a.jsonl", b'{"prompt": "a"}\n{"prompt" "b"}\n', "line 2: not JSON"),
        ("a.json", b'[{"prompt": "a"}]\nmore', "line 2: not JSON"),
        ("a.json", b'{\n"prompt": "a"}\n]{"prompt": "b"}', "line 3: not JSON"),
        ("a.json", b'[\n{"prompt": "a", "prompt": "b"}]', "line 2: the key 'prompt' is there twice"),
        ("a.jsonl", b'{"prompt": "a", "prompt": "b"}', "line 1: the key 'prompt' is there twice"),
        ("a.jsonl", b'["a"]\n', "row 1: 'a' is not a JSON object"),
        ("a.jsonl", b'{"a":' + b"[" * 5000 + b"]" * 5000 + b"}", "more than 100 levels deep"),
        ("a.jsonl", b'{"a":' + b"[" * 120 + b"]" * 120 + b"}", "more than 100 levels deep"),
        ("a.jsonl", b'{"a": ' + b"7" * 200_000 + b"}", "more than 100,000 digits"),
        ("a.csv", b"prompt,id\na,b,c\n", "line 2 has 3 cells, but the header has 2"),
        ("a.csv", b'prompt,id\na,"b\n', "line 2: not CSV"),
        ("a.csv", b"prompt,Prompt\na,b\n", "names 'prompt' twice"),
    ],
)
def test_what_cannot_be_read_is_named(tmp_path, name, data, words):
    (tmp_path / name).write_bytes(data)
    with pytest.raises(BadInput, match=words):
        read_prompts(tmp_path / name)


def test_limits_are_named(tmp_path, monkeypatch):
    file = tmp_path / "rows.jsonl"
    file.write_text('{"prompt": "a"}\n' * 3)
    monkeypatch.setattr(files, "MAX_ROWS", 2)
    with pytest.raises(BadInput, match="more than 2 rows"):
        list(read_rows(file, "prompts"))
    monkeypatch.setattr(files, "MAX_ROW_BYTES", 8)
    with pytest.raises(BadInput, match="line 1 has more than"):
        list(read_rows(file, "prompts"))


@pytest.mark.parametrize("name", ["a.csv.gz", "a.jsonl.gz", "a.parquet"])
def test_a_file_that_unpacks_hugely_is_refused(tmp_path, monkeypatch, name):
    file, row = tmp_path / name, {"prompt": "a" * (1 << 20)}
    if name.endswith(".gz"):
        file.write_bytes(gzip.compress((f"prompt\n{row['prompt']}" if ".csv" in name else json.dumps(row)).encode()))
    else:
        pyarrow.parquet.write_table(pyarrow.Table.from_pylist([row]), file, compression="zstd")
    assert [found for _, found in read_rows(file, "prompts")] == [row]
    monkeypatch.setattr(texts, "HARMLESS_BYTES", 1000)
    with pytest.raises(BadInput, match="unpacks to over 200 times its size"):
        list(read_rows(file, "prompts"))


def test_a_file_that_exhausts_the_memory_is_named(tmp_path, monkeypatch):
    (tmp_path / "a.csv").write_text(table())
    monkeypatch.setattr(files, "decode_chunks", lambda *_: bytes(1 << 60))
    with pytest.raises(BadInput, match=r"a\.csv does not fit into memory"):
        read_prompts(tmp_path / "a.csv")


def test_odd_values_of_json(tmp_path):
    file = tmp_path / "rows.jsonl"
    file.write_text(r'{"a": NaN, "b": "x\ud83d", "c": "\ud83d\ude00", "d": "\udc80", "e": ' + "1" * 5000 + "}\n")
    ((place, row),) = read_rows(file, "prompts")
    assert place == "line 1"
    assert row == {"b": "x\ufffd", "c": "😀", "d": "\udc80", "e": (10**5000 - 1) // 9}


def test_a_torn_first_line_does_not_hide_the_others(tmp_path):
    (tmp_path / "rows.jsonl").write_text('{"id": "a",\n{"id": "b"}\n')
    bad = []
    assert list(read_rows(tmp_path / "rows.jsonl", "input", lambda *args: bad.append(args))) == [
        ("line 2", {"id": "b"})
    ]
    assert [place for place, _ in bad] == ["line 1"]


@given(st.binary(max_size=200) | st.text(max_size=200).map(str.encode), st.sampled_from(["a.jsonl", "a.json", "a.csv"]))
def test_no_file_makes_a_traceback(tmp_path_factory, data, name):
    file = tmp_path_factory.getbasetemp() / name
    file.write_bytes(data)
    with contextlib.suppress(BadInput):
        assert all(isinstance(row, dict) for _, row in read_rows(file, "prompts"))


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_configs_are_read_in_the_same_encodings(tmp_path, encoding):
    (tmp_path / "run.yaml").write_bytes("prompts: Aufgaben-für-C.jsonl\r\nseed: 3\r\n".encode(encoding))
    assert schema.read_layer(tmp_path / "run.yaml").values == {"prompts": "Aufgaben-für-C.jsonl", "seed": 3}
    (tmp_path / "run.yaml").write_bytes("prompts: für.jsonl\n".encode("cp1252"))
    with pytest.raises(BadInput, match=r"config .*run\.yaml is not UTF-8 .*iconv"):
        schema.read_layer(tmp_path / "run.yaml")


def test_spaces_behind_the_commas_belong_to_no_cell_if_the_header_has_them_too(tmp_path):
    for header, row in (("a, b", {"a": "1", "b": "x"}), ("a,b", {"a": "1", "b": ' "x"'})):
        (file := tmp_path / "rows.csv").write_text(f'{header}\n1, "x"\n')
        assert [found for _, found in read_rows(file, "prompts")] == [row]


def test_the_header_of_an_appended_table_is_no_row(tmp_path):
    (path := tmp_path / "a.csv").write_text("prompt,answer\n1+1?,2\nprompt,answer\n2+2?,4\n")
    assert [row["answer"] for _, row in read_rows(path, "prompts")] == ["2", "4"]


@pytest.mark.parametrize(("pack", "encoding"), [(bytes, "utf-8"), (gzip.compress, "utf-8"), (bytes, "utf-16")])
def test_a_line_may_be_longer_than_what_is_read_at_once_but_not_than_the_limit(tmp_path, monkeypatch, pack, encoding):
    rows = [{"text": "ü😀" + "x" * size} for size in (1, 4, 5, 70, 2)]
    path = tmp_path / "rows.jsonl"
    path.write_bytes(pack("\n".join(json.dumps(row, ensure_ascii=False) for row in rows).encode(encoding)))
    monkeypatch.setattr("haloforge.judge.importers.sources.files._CHUNK_BYTES", 16)
    assert [row for _, row in read_rows(path, "tasks")] == rows

    monkeypatch.setattr("haloforge.judge.importers.sources.files.MAX_ROW_BYTES", 64)
    with pytest.raises(BadInput, match="line 4 has more than"):
        list(read_rows(path, "tasks"))

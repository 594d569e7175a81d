"""Small programs that use the interfaces other than the command line: `python -m benchmarks.load.clients NAME …`.

Each prints a line after each call, as a user's program could, so that silence is that of one call.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

REWARD_BATCH = 16


def read_rows(file: str) -> list[dict[str, Any]]:
    return [json.loads(line) for line in Path(file).read_text(encoding="utf-8").splitlines()]


def load_dataset(file: str) -> None:
    import datasets

    print(len(datasets.load_dataset("json", data_files=file, split="train", cache_dir="cache")))


def tokenise(file: str, model: str) -> None:
    from tokenizers import Tokenizer

    tokenizer = Tokenizer.from_pretrained(model)
    for rows in itertools.batched(read_rows(file), 1000):
        print(len(tokenizer.encode_batch([row["prompt"] for row in rows])))


def reward(file: str, environment: str) -> None:
    from haloforge.rewards import load_rows, make_code_reward

    code_reward = make_code_reward(python=environment, cache=False)
    for rows in itertools.batched(load_rows(file), REWARD_BATCH):
        columns: dict[str, Any] = {name: [row[name] for row in rows] for name in rows[0]}
        print(code_reward(prompts=columns.pop("prompt"), completions=columns["reference"], **columns))


def train(prompts: str) -> None:
    from haloforge import train_raft

    raft = {"num_cycles": 1, "prompts_per_cycle": int(prompts)}
    train_raft(config=Path(__file__).parents[2] / "configs/demo.yaml", output_dir=Path("run").absolute(), raft=raft)


def verify_by_mcp(file: str) -> None:
    from mcp import Client, StdioServerParameters

    async def verify_all() -> None:
        async with Client(StdioServerParameters(command=sys.executable, args=["-m", "haloforge", "mcp"])) as client:
            for row in read_rows(file):
                result = await client.call_tool("verify", {name: row[name] for name in ("code", "tests", "language")})
                assert not result.is_error, result
                print(row["id"])

    asyncio.run(verify_all())


def open_page(run: str) -> None:
    from benchmarks.bench_page import PageClient, serve_quietly

    with serve_quietly(Path(run)) as address:
        page = PageClient(address)
        while page.update()["more"]:
            print("the page has more to read")


CLIENTS: dict[str, Callable[..., None]] = {
    client.__name__: client for client in (load_dataset, tokenise, reward, train, verify_by_mcp, open_page)
}

if __name__ == "__main__":
    CLIENTS[sys.argv[1]](*sys.argv[2:])

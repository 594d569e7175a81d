"""The database of SQL tasks travels to a verifier's node once."""

from __future__ import annotations

import asyncio
import logging

import pytest

from haloforge.actors import folders
from haloforge.actors.cluster import connect
from haloforge.actors.pool import VerifierPool
from haloforge.core.records import Answer
from haloforge.judge.importers.task_files import parse_prompt
from tests.support.shop import write_database


@pytest.mark.long
def test_a_node_with_another_cache_and_without_the_file_is_sent_it_once(tmp_path, home, monkeypatch, caplog):
    async def judge(cluster, task):
        pool = VerifierPool([cluster.nodes[0]], "sql", {})
        await pool.start()
        answers = [Answer(query, task) for query in ("SELECT COUNT(id) FROM orders", "SELECT 8")]
        return [result.success for result in await asyncio.gather(*map(pool.judge_answer, answers))]

    caplog.set_level(logging.INFO, "haloforge")
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("RAY_ADDRESS", raising=False)
    monkeypatch.setattr(folders, "CHUNK_BYTES", 10_000)
    with connect("test-databases") as cluster:
        monkeypatch.setenv("HALOFORGE_HOME", str(tmp_path / "driver"))  # Ray's workers keep the first home
        database = write_database(tmp_path / "shop.db")
        task = parse_prompt({"prompt": "How many?", "database": str(database), "query": "SELECT COUNT(*) FROM orders"})
        database.unlink()
        assert [asyncio.run(judge(cluster, task)) for _ in range(2)] == [[True, False]] * 2
    assert caplog.text.count("sending the database") == 1
    assert (home / "cache/databases" / task.database.digest).is_dir()

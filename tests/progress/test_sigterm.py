"""SIGTERM ends a command as Ctrl-C does."""

import asyncio
import signal

import pytest

from haloforge.progress.terminal import Terminated, cancel_on_sigterm


def test_an_inner_block_leaves_the_outer_one_its_handler():
    async def play():
        with cancel_on_sigterm():
            with cancel_on_sigterm():
                pass
            assert signal.getsignal(signal.SIGTERM) != signal.SIG_DFL
            signal.raise_signal(signal.SIGTERM)
            await asyncio.sleep(60)

    with pytest.raises(Terminated):
        asyncio.run(play())

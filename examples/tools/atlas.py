"""An environment for `--environment examples/tools/atlas.py:Atlas`, and for TRL's `environment_factory`."""

import json
from typing import Any


class Atlas:
    def reset(self, facts: dict[str, Any], **other_columns: Any) -> None:
        self._facts = facts

    def lookup(self, name: str) -> str:
        """Return the record of a state, city, mountain or river.

        Args:
            name: Its exact name.
        """
        record = self._facts.get(name.strip().title())
        if record is None:
            raise ValueError("there is no such name")
        return json.dumps(record)

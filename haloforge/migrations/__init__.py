"""The numbers of all stored formats, and the only code that knows the old ones.

Other code writes today's format, with `Format.stamp`, and reads only today's, through `Format.upgrade`, `read` or
`migrate`. To change a format, write a step in that format's module and append it to the format's row below: the number
rises by itself. Then add a small real sample of the format that you leave to tests/migrations/samples/.

A step works on JSON and files, never on the classes of other packages, so it never has to change again.
"""

from __future__ import annotations

from haloforge.migrations.format import Format

SFT = Format("an SFT folder")

"""What crosses between the tests' sandbox and the answer's: length-prefixed JSON that holds nothing but plain data.

Exact builtin types keep their type, subclasses of them cross as that type, iterators as what they give. Anything else
is up to the two sides, which know references. A reader trusts nothing: malformed data raises InvalidMessage.
"""

from __future__ import annotations

import collections
import datetime
import decimal
import enum
import fractions
import json
import pathlib
import re
import select
import socket
import sys
import types
from collections.abc import Callable, Iterator
from itertools import chain, islice
from typing import Any

MAX_MESSAGE_BYTES = 16 << 20
MAX_NESTING = 100
MAX_ITEMS = 10_000
"""Most items of an iterator that are sent at once; asking for later ones is an error."""
_MAX_DECIMAL_INT_BITS = 4000
"""Whole numbers up to this size are sent in decimal."""

_BINARY = "add sub mul matmul truediv floordiv mod divmod pow lshift rshift and xor or"
ARITHMETIC = frozenset(prefix + name for name in _BINARY.split() for prefix in ("", "r", "i"))
ORDERINGS = frozenset(("lt", "le", "gt", "ge"))
SPECIAL_METHODS = ARITHMETIC | ORDERINGS | {
    "eq", "hash", "bool", "call", "len", "contains", "iter", "next", "reversed", "getitem", "setitem", "delitem", "neg",
    "pos", "abs", "invert", "int", "float", "complex", "index", "round", "trunc", "floor", "ceil", "bytes", "fspath",
    "enter", "exit", "aenter", "aexit", "aiter", "get",
}  # fmt: skip
"""The special methods, without their underscores, that an object's stand-in has if the object has them."""
ENUM_BASES = {"int": int, "float": float, "str": str}
"""A stand-in for a member of an enum with such a base has that base too, because `json` and `re` take nothing else."""
Special = Callable[[Any, int], Any]
"""(value, depth) → JSON of what is not plain, and back."""


class InvalidMessage(Exception):
    """The other side sent an invalid message."""


class PeerGone(Exception):
    """The other side has ended."""


class NotPlainData(Exception):
    """A value that cannot be sent to the other side."""


class Wire:
    """One end of a connected stream socket."""

    def __init__(self, sock: socket.socket) -> None:
        self._sock = sock
        self._buffer = bytearray()
        self._poll = select.poll()
        self._poll.register(sock, select.POLLIN)
        self._decoder = json.JSONDecoder(parse_constant=self._constant)
        self.nan = False
        """Whether the last message received has a NaN."""

    def send(self, message: Any) -> None:
        """Send a message. Raises NotPlainData if it is too large, or PeerGone."""
        data = _to_json(message).encode("ascii")
        if len(data) > MAX_MESSAGE_BYTES:
            raise NotPlainData(f"a value of {len(data) >> 20} MiB; at most {MAX_MESSAGE_BYTES >> 20} MiB are possible")
        try:
            self._sock.sendall(len(data).to_bytes(4, "big") + data)
        except OSError as e:
            raise PeerGone(str(e)) from None

    def receive(self) -> dict[str, Any]:
        """Return the next message. Raises InvalidMessage or PeerGone."""
        length = int.from_bytes(self._read(4), "big")
        if length > MAX_MESSAGE_BYTES:
            raise InvalidMessage(f"a message of {length} bytes; at most {MAX_MESSAGE_BYTES} are allowed")
        data = self._read(length)
        self.nan = False
        try:
            if _LONG_NUMBER in data.translate(_DIGITS_AS_ZEROS):  # mostly a text with digits
                message = json.loads(data.decode(), parse_constant=self._constant, parse_int=parse_short_int)
            else:
                message = self._decoder.decode(data.decode())
        except (ValueError, RecursionError) as e:
            raise InvalidMessage(f"not JSON: {e}") from None
        if type(message) is not dict:
            raise InvalidMessage("a message that is not a JSON object")
        return message

    def _constant(self, name: str) -> float:
        self.nan = self.nan or name == "NaN"
        return float(name)

    def quiet(self) -> bool:
        """Whether there is no unread message from the other side."""
        if not self._buffer and not self._poll.poll(0):  # cheaper than the exception below
            return True
        try:
            return not self._buffer and not self._sock.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT)
        except BlockingIOError:
            return True
        except OSError as e:
            raise PeerGone(str(e)) from None

    def _read(self, count: int) -> bytes:
        while len(self._buffer) < count:
            try:
                part = self._sock.recv(max(1 << 16, count - len(self._buffer)))
            except OSError as e:
                raise PeerGone(str(e)) from None
            if not part:
                raise PeerGone("end of file")
            self._buffer += part
        data = bytes(self._buffer[:count])
        del self._buffer[:count]
        return data


_MAX_DIGITS = 4300
_DIGITS_AS_ZEROS = bytes.maketrans(b"123456789", b"000000000")
_LONG_NUMBER = b"0" * _MAX_DIGITS
"""With all digits as zeros, a plain search finds a long number. A regular expression would start anew at each digit."""


def parse_short_int(number: str) -> int:
    """Parse an int for `json.loads`. Raises ValueError if too long: those are sent in hex, read in linear time."""
    if len(number) > _MAX_DIGITS:
        raise ValueError(f"a number of {len(number)} digits")
    return int(number)


_to_json = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode


# ---- writing ---------------------------------------------------------------------------------------------

_SCALARS = frozenset((type(None), bool, float, str))
SIMPLE = _SCALARS | {int}
_FACTORIES = {kind.__name__: kind for kind in (int, float, str, list, dict, set, tuple, bool)}
_VIEWS = {type({}.keys()): "keys", type({}.values()): "values", type({}.items()): "items"}
_ITERABLES: tuple[Any, ...] = ([], (), "", b"", {}, set(), range(0), {}.values(), {}.items(), reversed([]))
_ITERATORS: tuple[type, ...] = (
    types.GeneratorType, map, filter, zip, enumerate, reversed, islice, type(reversed({})),
    *(type(iter(x)) for x in _ITERABLES),
)  # fmt: skip
MUTABLE: tuple[type[Any], ...] = (list, dict, set, bytearray, collections.deque)
"""Types whose values can change in place; numpy's array is added if numpy is installed."""
(_ONE_HOLDER,) = map(sys.getrefcount, [object()])
"""The count of a member that only its list holds. It is measured, because versions of Python count differently."""


class Writer:
    """Encodes values as JSON data."""

    def __init__(self, special: Special, number: Callable[[Any], int | None] | None = None) -> None:
        """
        Args:
            special: encodes what is not plain.
            number: returns the number of a mutable container that both sides shall share (sharing.py), or None.
        """
        self.write_special = special
        self._number = number
        self.stays_object: Callable[[Any], bool] = lambda value: False
        """Whether a named tuple is left to `special`."""

    def write(self, value: Any, depth: int = 0) -> Any:
        """Encode a value. Raises NotPlainData, or an iterator's error."""
        kind = type(value)
        if kind in _SCALARS:
            return value
        if kind is int:
            return value if value.bit_length() < _MAX_DECIMAL_INT_BITS else {"z": hex(value)}

        is_mutable = kind is list or kind is dict or issubclass(kind, MUTABLE)
        number = self._number(value) if self._number and is_mutable else None

        # Most containers are flat lists or dicts with string keys, so these two have fast paths.
        if kind is dict and depth < MAX_NESTING and _has_string_keys(value):
            members = _dict_members(value, self, depth + 1)
            return {"o": members} if number is None else {"#o": [number, members]}
        if kind is list and depth < MAX_NESTING and _all_simple(value):
            content = value.copy()
        else:
            content = self.write_content(value, depth)
        return content if number is None else {"#": [number, content]}

    def write_unshared(self, values: list[Any], depth: int = 0) -> list[Any]:
        """Encode the members of a list that nobody else holds.

        A member that only this list holds gets no number: no one is left to change it, or to see it change.
        """
        holders = list(map(sys.getrefcount, values))
        written = []
        for value, count in zip(values, holders, strict=True):
            if count > _ONE_HOLDER:
                written.append(self.write(value, depth))
            elif type(value) is list and depth < MAX_NESTING:
                written.append(value if _all_simple(value) else self.write_unshared(value, depth + 1))
            else:
                written.append(self.write_content(value, depth))
        return written

    def write_content(self, value: Any, depth: int = 0) -> Any:
        """Like `write`, but the value itself gets no number."""
        kind: Any = type(value)
        if kind in SIMPLE:
            return self.write(value)
        if depth >= MAX_NESTING:
            raise NotPlainData(f"a value nested deeper than {MAX_NESTING}")
        if kind is list:
            return _items(value, self, depth + 1)
        if kind in _WRITERS:
            return _WRITERS[kind](value, self, depth + 1)
        if isinstance(value, datetime.tzinfo | enum.Enum):
            return self.write_special(value, depth)
        fields = _fields(value) if isinstance(value, tuple) else None
        if fields is not None and not self.stays_object(value):
            return {"n": [kind.__name__, fields, _items(tuple.__iter__(value), self, depth + 1)]}
        if kind in _VIEWS:
            return {"v": [_VIEWS[kind], _items(value, self, depth + 1)]}
        if isinstance(value, _ITERATORS) or kind.__module__ == "itertools":
            copying = Writer(self.write_special)  # an iterator may yield one list again and again, changed each time
            return {"i": [_items(islice(value, MAX_ITEMS + 1), copying, depth + 1)]}
        return self.write_special(value, depth)


def _all_simple(values: list[Any]) -> bool:
    """Whether JSON holds all these values as they are."""
    for value in values:
        if type(value) is int:
            if value.bit_length() >= _MAX_DECIMAL_INT_BITS:
                return False
        elif type(value) not in _SCALARS:
            return False
    return True


def to_plain_base(value: Any) -> Any:
    """Like `convert_to_plain_base`, but leave a member of an enum as it is: it has a name and an identity."""
    return value if isinstance(value, enum.Enum) else convert_to_plain_base(value)


def convert_to_plain_base(value: Any) -> Any:
    """Convert a value to the plain type that its type derives from, or return it unchanged if there is none."""
    for base in _AS_BASE:
        if isinstance(value, base):
            return _AS_BASE[base](value)
    return value


def describe_family(kind: type) -> list[Any]:
    """Return a class as [name, module, families of its bases]."""
    return [kind.__name__, kind.__module__, [describe_family(base) for base in kind.__bases__ if base is not object]]


def _items(values: Any, writer: Writer, depth: int) -> list[Any]:
    return [value if type(value) in _SCALARS else writer.write(value, depth) for value in values]


def _pairs(values: dict[Any, Any], writer: Writer, depth: int) -> list[Any]:
    return _items(chain.from_iterable(values.items()), writer, depth)


def _fields(value: tuple[Any, ...]) -> list[str] | None:
    fields = getattr(type(value), "_fields", None)
    if not isinstance(fields, tuple) or len(fields) != len(value):
        return None
    return list(fields) if all(type(name) is str for name in fields) else None


def _dict(value: dict[Any, Any], writer: Writer, depth: int) -> Any:
    if _has_string_keys(value):
        return {"o": _dict_members(value, writer, depth)}
    return {"d": _pairs(value, writer, depth)}


def _has_string_keys(value: dict[Any, Any]) -> bool:
    """Whether a dict can be sent as a JSON object."""
    for key in value:  # noqa: SIM110 - `all` is slower on small dicts
        if type(key) is not str:
            return False
    return True


def _dict_members(value: dict[str, Any], writer: Writer, depth: int) -> dict[str, Any]:
    written = value.copy()
    for key, member in value.items():
        is_simple = member.bit_length() < _MAX_DECIMAL_INT_BITS if type(member) is int else type(member) in _SCALARS
        if not is_simple:
            written[key] = writer.write(member, depth)
    return written


def _default(value: collections.defaultdict[Any, Any], writer: Writer, depth: int) -> Any:
    factory = value.default_factory
    made: Any = next((name for name, kind in _FACTORIES.items() if kind is factory), None)
    if made is None and factory is not None:
        made = {"factory": writer.write_special(factory, depth)}
    return {"D": [made, _pairs(value, writer, depth)]}


def _datetime(value: datetime.datetime, writer: Writer, depth: int) -> Any:
    # The ISO form has only the offset. Arithmetic across summer time needs the zone, which a ZoneInfo's key names.
    zone_key = getattr(value.tzinfo, "key", None) if type(value.tzinfo).__name__ == "ZoneInfo" else None
    zone_name = value.tzname() if type(value.tzinfo) is datetime.timezone else None
    return {"T": [value.isoformat(), value.fold, zone_key, zone_name]}


_WRITERS: dict[type, Callable[[Any, Writer, int], Any]] = {
    tuple: lambda v, w, d: {"t": _items(v, w, d)},
    dict: _dict,
    set: lambda v, w, d: {"s": _items(v, w, d)},
    frozenset: lambda v, w, d: {"f": _items(v, w, d)},
    bytes: lambda v, w, d: {"b": v.hex()},
    bytearray: lambda v, w, d: {"B": v.hex()},
    complex: lambda v, w, d: {"c": [v.real, v.imag]},
    range: lambda v, w, d: {"g": [w.write(x, d) for x in (v.start, v.stop, v.step)]},
    slice: lambda v, w, d: {"L": [w.write(x, d) for x in (v.start, v.stop, v.step)]},
    collections.Counter: lambda v, w, d: {"C": _pairs(v, w, d)},
    collections.OrderedDict: lambda v, w, d: {"O": _pairs(v, w, d)},
    collections.defaultdict: _default,
    collections.deque: lambda v, w, d: {"q": [v.maxlen, _items(v, w, d)]},
    fractions.Fraction: lambda v, w, d: {"F": [w.write(x, d) for x in (v.numerator, v.denominator)]},
    decimal.Decimal: lambda v, w, d: {"M": str(v)},
    pathlib.PosixPath: lambda v, w, d: {"P": str(v)},
    re.Pattern: lambda v, w, d: {"p": [w.write(v.pattern, d), v.flags]},
    datetime.datetime: _datetime,
    datetime.date: lambda v, w, d: {"Y": v.isoformat()},
    datetime.time: lambda v, w, d: {"h": v.isoformat()},
    datetime.timedelta: lambda v, w, d: {"l": [v.days, v.seconds, v.microseconds]},
    type(NotImplemented): lambda v, w, d: {"S": "NotImplemented"},
    type(...): lambda v, w, d: {"S": "Ellipsis"},
}
PLAIN_TYPES = {(kind.__module__, kind.__name__): kind for kind in (*SIMPLE, list, *_WRITERS) if kind is not re.Pattern}
"""The types of plain data, by module and name. Where one of them is a value, it crosses as itself."""
_AS_BASE: dict[type, Callable[[Any], Any]] = {
    int: lambda v: int.__new__(int, v),
    float: lambda v: float.__new__(float, v),
    str: lambda v: str.__str__(v),
    bytes: lambda v: bytes.__new__(bytes, v),
    list: lambda v: [*list.__iter__(v)],
    tuple: lambda v: (*tuple.__iter__(v),),
    collections.Counter: lambda v: collections.Counter(dict(dict.items(v))),
    collections.OrderedDict: lambda v: collections.OrderedDict(collections.OrderedDict.items(v)),
    dict: lambda v: dict(dict.items(v)),
    set: lambda v: {*set.__iter__(v)},
    frozenset: lambda v: frozenset(frozenset.__iter__(v)),
    bytearray: lambda v: bytearray(bytes(memoryview(v))),
    collections.deque: lambda v: collections.deque(collections.deque.__iter__(v)),
    complex: lambda v: complex(v.real, v.imag),
    fractions.Fraction: lambda v: fractions.Fraction(v.numerator, v.denominator),
    decimal.Decimal: lambda v: decimal.Decimal(decimal.Decimal.__str__(v)),
}


# ---- reading ---------------------------------------------------------------------------------------------


class Reader:
    """Reads values; `special` reads the tags that this module does not know."""

    def __init__(
        self, special: Special, methods: frozenset[str] = frozenset(), adopt: Callable[[int, Any], Any] | None = None
    ) -> None:
        """
        Args:
            methods: names of methods of plain data. A named tuple's field of such a name must not be callable.
            adopt: returns this side's copy of a numbered container (sharing.py).
        """
        self.special = special
        self.methods = methods
        self.adopt = adopt
        self.nan = False
        """Whether a NaN came as something else than a float."""
        self.empty = ""
        """array | list: what came without elements. It equals everything to numpy, so answers could pass with it."""
        self.named: dict[tuple[str, ...], type] = {}
        """Name and fields → the tuple's type."""

    def read(self, json_value: Any) -> Any:
        """Decode a value. Raises InvalidMessage."""
        try:
            return self._read(json_value, 0)
        except (TypeError, ValueError, KeyError, IndexError, AttributeError, ArithmeticError, RecursionError) as e:
            raise InvalidMessage(f"a value that cannot be read: {type(e).__name__}: {e}") from None
        except re.error as e:
            raise InvalidMessage(f"an invalid pattern: {e}") from None

    def _read(self, value: Any, depth: int) -> Any:
        kind = type(value)
        if kind in SIMPLE:
            return value
        if depth > MAX_NESTING + 1:
            raise InvalidMessage(f"a value nested deeper than {MAX_NESTING}")
        if kind is list:
            if not value:
                self.empty = self.empty or "list"
            for item in value:
                if type(item) not in SIMPLE:
                    return self._read_members(value, depth + 1)
            return value

        (tag,) = value
        inner = value[tag]
        if tag in ("#", "#o"):  # a shared container; its number is no level of nesting
            number, content = inner
            container = self._read(content, depth) if tag == "#" else self._plain_dict(content, depth + 1)
            return self.adopt(number, container) if self.adopt else container

        reader = _READERS.get(tag)
        if reader is None:
            return self.special(value, depth)
        return reader(self, inner, depth + 1)

    def _read_members(self, values: list[Any], depth: int) -> list[Any]:
        """Decode the members of a list in place."""
        for index, member in enumerate(values):
            if type(member) not in SIMPLE:
                values[index] = self._read(member, depth)
        return values

    def _items(self, values: Any, depth: int) -> list[Any]:
        return self._read(_expect(list, values), depth)

    def _integers(self, values: Any, depth: int) -> list[int]:
        return [_expect(int, value) for value in self._items(values, depth)]

    def _pairs(self, values: Any, depth: int) -> Iterator[tuple[Any, Any]]:
        flat = iter(self._items(values, depth))
        return zip(flat, flat, strict=True)

    def _plain_dict(self, value: Any, depth: int) -> dict[str, Any]:
        if type(value) is not dict:
            raise InvalidMessage("an invalid dict")
        for key, member in value.items():
            if type(member) not in SIMPLE:
                value[key] = self._read(member, depth)
        return value

    def _complex(self, value: Any, depth: int) -> complex:
        real, imaginary = value
        found = complex(float(real), float(imaginary))
        self.nan = self.nan or found != found
        return found

    def _default(self, value: Any, depth: int) -> Any:
        factory, pairs = value
        if type(factory) is dict:
            factory = self.special(factory, depth)
        elif factory:
            factory = _FACTORIES[factory]
        return collections.defaultdict(factory, self._pairs(pairs, depth))

    def _deque(self, value: Any, depth: int) -> Any:
        maxlen, items = value
        return collections.deque(self._items(items, depth), None if maxlen is None else _expect(int, maxlen))

    def _decimal(self, value: Any, depth: int) -> decimal.Decimal:
        found = decimal.Decimal(_expect(str, value))
        self.nan = self.nan or found.is_nan()
        return found

    def _datetime(self, value: Any, depth: int) -> datetime.datetime:
        text, fold, zone_key, zone_name = value
        moment = datetime.datetime.fromisoformat(_expect(str, text)).replace(fold=_expect(int, fold))
        offset = moment.utcoffset()
        if zone_key is not None:
            import zoneinfo  # late, because few tasks need it and every sandbox would hold it

            try:
                return moment.replace(tzinfo=zoneinfo.ZoneInfo(_expect(str, zone_key)))
            except OSError:
                raise InvalidMessage("an invalid time zone") from None
        if offset is not None and zone_name not in (None, moment.tzname()):
            return moment.replace(tzinfo=datetime.timezone(offset, _expect(str, zone_name)))
        return moment

    def _named(self, value: Any, depth: int) -> Any:
        name, fields, items = value
        words = (name, *fields)
        are_identifiers = all(type(word) is str and word.isidentifier() and len(word) < 200 for word in words)
        if not are_identifiers or len(words) > 256:
            raise InvalidMessage("a named tuple with names that are not identifiers")
        if words not in self.named:
            if len(self.named) > 200:
                raise InvalidMessage("more than 200 kinds of named tuples")
            self.named[words] = collections.namedtuple(name, fields)
        found = self.named[words](*self._items(items, depth))
        if any(callable(getattr(found, name)) for name in self.methods.intersection(fields)):
            raise InvalidMessage("a named tuple with functions in place of its methods")
        return found

    def _view(self, value: Any, depth: int) -> Any:
        kind, items = value
        found = self._items(items, depth)
        if kind == "keys":
            return dict.fromkeys(found).keys()
        if kind == "items":
            return dict(found).items()
        return dict(enumerate(found)).values()

    def _iterator(self, value: Any, depth: int) -> Iterator[Any]:
        (items,) = value
        return self._replay(self._items(items, depth))

    def _replay(self, items: list[Any]) -> Iterator[Any]:
        yield from items[:MAX_ITEMS]
        if len(items) > MAX_ITEMS:
            self.too_long()

    def too_long(self) -> None:
        """Called when somebody asks an iterator for more than has crossed."""
        raise InvalidMessage(f"more than {MAX_ITEMS} items of an iterator")


_SINGLETONS = {"NotImplemented": NotImplemented, "Ellipsis": ...}


def _expect(kind: type, value: Any) -> Any:
    if type(value) is not kind:
        raise InvalidMessage(f"an invalid {kind.__name__}")
    return value


_READERS: dict[str, Callable[[Reader, Any, int], Any]] = {
    "z": lambda r, v, d: int(v, 16),
    "t": lambda r, v, d: tuple(r._items(v, d)),
    "o": Reader._plain_dict,
    "d": lambda r, v, d: dict(r._pairs(v, d)),
    "s": lambda r, v, d: set(r._items(v, d)),
    "f": lambda r, v, d: frozenset(r._items(v, d)),
    "b": lambda r, v, d: bytes.fromhex(v),
    "B": lambda r, v, d: bytearray.fromhex(v),
    "c": Reader._complex,
    "g": lambda r, v, d: range(*r._integers(v, d)),
    "L": lambda r, v, d: slice(*r._items(v, d)),
    "C": lambda r, v, d: collections.Counter(dict(r._pairs(v, d))),
    "O": lambda r, v, d: collections.OrderedDict(r._pairs(v, d)),
    "D": Reader._default,
    "q": Reader._deque,
    "F": lambda r, v, d: fractions.Fraction(*r._integers(v, d)),
    "M": Reader._decimal,
    "P": lambda r, v, d: pathlib.PosixPath(_expect(str, v)),
    "p": lambda r, v, d: re.compile(r._read(v[0], d), _expect(int, v[1])),
    "T": Reader._datetime,
    "Y": lambda r, v, d: datetime.date.fromisoformat(_expect(str, v)),
    "h": lambda r, v, d: datetime.time.fromisoformat(_expect(str, v)),
    "l": lambda r, v, d: datetime.timedelta(*r._integers(v, d)),
    "n": Reader._named,
    "v": Reader._view,
    "i": Reader._iterator,
    "S": lambda r, v, d: _SINGLETONS[v],
}

if "numpy" in sys.modules:  # sandboxes that hold it imported it first; the others stay small
    from haloforge.judge.kinds.python import arrays

    def _write_array(value: Any, writer: Writer, depth: int) -> Any:
        plain = arrays.encode_array(value)
        return writer.write_special(value, depth) if plain is None else {"N": plain}

    def _read_array(reader: Reader, value: Any, depth: int) -> Any:
        found = arrays.decode_array(value)
        reader.nan = reader.nan or bool((found != found).any())
        reader.empty = reader.empty if found.size else "array"
        return found

    MUTABLE = (*MUTABLE, arrays.np.ndarray)
    _WRITERS |= dict.fromkeys((arrays.np.ndarray, *arrays.SCALAR_TYPES), _write_array)
    _AS_BASE[arrays.np.ndarray] = arrays.np.asarray
    _READERS["N"] = _read_array

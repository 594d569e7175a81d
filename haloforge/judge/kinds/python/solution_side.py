"""The answer's side: runs the answer as a module and does what the tests' side asks of it, one request at a time.

Everything in this process is the answer's: it may lie, and nothing that it says is believed beyond being data.
"""

from __future__ import annotations

import builtins
import contextlib
import copy
import enum
import io
import json
import linecache
import operator
import os
import socket
import sys
import types
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Any

from haloforge.judge.kinds.python.loading import load_module
from haloforge.judge.kinds.python.sharing import SharedContainers
from haloforge.judge.kinds.python.values import read_value
from haloforge.judge.kinds.python.wire import (
    ENUM_BASES,
    SPECIAL_METHODS,
    InvalidMessage,
    NotPlainData,
    PeerGone,
    Reader,
    Wire,
    Writer,
    convert_to_plain_base,
    describe_family,
    to_plain_base,
)
from haloforge.judge.languages.python.project.inside.probing import equals_anything, equals_blank

MAX_PRINTED = 1 << 20
"""Characters of stdout, and of stderr, that one request brings back."""
_MAX_TEXT = 2000
_FUNCTIONS = (
    types.FunctionType, types.BuiltinFunctionType, types.MethodType, types.MethodDescriptorType,
    types.MethodWrapperType, types.WrapperDescriptorType, types.ClassMethodDescriptorType,
)  # fmt: skip

_LAZY_ITERATORS = (types.GeneratorType, map, filter, zip, enumerate)
"""Iterators that run the answer's code for each item: that happens when the tests ask for it, as in one process."""
_OPERATIONS: dict[str, Callable[..., Any]] = {
    "eq": operator.eq, "ne": operator.ne, "getitem": operator.getitem, "dir": dir, "copy": copy.copy,
    "deepcopy": copy.deepcopy,
}  # fmt: skip
"""Operations that take more than the call of one special method."""


def main(argument: bytes, channel: int = 3) -> None:
    """Serve until the other side hangs up.

    Args:
        argument: JSON {"code", "path": where a traceback says the code is, "modules": names the answer goes by,
            "class_names": see plan.Suite}.
        channel: descriptor of the connected stream socket.
    """
    spec = json.loads(argument)
    wire = Wire(socket.socket(fileno=channel))
    with contextlib.suppress(PeerGone):
        Serving(wire, spec["code"], spec["path"], spec["modules"], spec["class_names"]).serve()
    os._exit(0)  # the tests are over; threads of the answer need not be waited for


class Serving:
    def __init__(self, wire: Wire, code: str, path: str, modules: list[str], class_names: Iterable[str]) -> None:
        self.wire = wire
        self.code = code
        self.path = path
        self.modules = modules
        self.module = types.ModuleType(modules[0])
        self.module.__file__ = path
        self.objects: dict[int, Any] = {0: self.module}
        self.ids: dict[int, int] = {}
        self.callbacks: dict[int, Callable[..., Any]] = {}
        self.kinds: dict[str, type] = {}
        """Exceptions of the tests."""
        self.containers = SharedContainers(is_tests_side=False)
        self.reader = Reader(self._read_special, adopt=self.containers.adopt)
        self.writer = Writer(self._special_or_base, self.containers.assign_number)
        self.writer.stays_object = self._stays_object
        self.copying_writer = Writer(self._special_or_base)
        self.class_names = set(class_names)
        """The classes that the prompt names, or that the tests have taken from the module."""
        self.descriptions: dict[int, list[Any]] = {}
        self.exception_writer = Writer(self._not_in_an_exception)
        self.open_callbacks = 0
        self.printed = {"o": _Printed(), "e": _Printed()}
        self.out, self.err = (
            io.TextIOWrapper(each, "utf-8", "surrogatepass", newline="", write_through=True)
            for each in self.printed.values()
        )

    def serve(self) -> None:
        while True:
            self._do(self.wire.receive())

    def _do(self, request: dict[str, Any]) -> None:
        """Handle one request and send the reply."""
        if request["op"] == "hash":
            self._send_hash(self.objects[request["r"]])
            return

        shown = sys.stdout, sys.stderr
        sys.stdout = self.out
        sys.stderr = self.err
        answer: dict[str, Any] = {}
        try:
            self.containers.apply_all(request, self.reader)
            answer = {"v": getattr(self, request["op"])(request, answer), **answer}
        except PeerGone:
            raise
        except BaseException as e:
            answer = {**answer, "x": self._exception(e)}
        finally:
            sys.stdout, sys.stderr = shown
        request.clear()  # it holds the arguments, which would then count as kept by the answer
        self._send(answer)

    def _send(self, answer: dict[str, Any]) -> None:
        for name, printed in self.printed.items():
            if written := printed.getvalue():
                answer[name] = written.decode("utf-8", "replace")[:MAX_PRINTED]
                printed.seek(0)
                printed.truncate()
        try:
            self.wire.send(answer | self.containers.describe_changes(self.writer, self.open_callbacks > 0))
        except (NotPlainData, ValueError, TypeError, RecursionError) as e:
            self.wire.send({"x": self._exception(e)})

    def _send_hash(self, value: Any) -> None:
        """Reply without any changes of containers: the tests' side may be in the middle of reading a set."""
        try:
            self.wire.send({"v": hash(value)})
        except Exception as e:
            self.wire.send({"x": self._exception(e)})

    # -- requests: each names its method as "op" --

    def load(self, request: dict[str, Any], answer: dict[str, Any]) -> None:
        linecache.cache[self.path] = (len(self.code), None, self.code.splitlines(True), self.path)
        try:
            code = compile(self.code, self.path, "exec", dont_inherit=True)
        except (SyntaxError, ValueError, RecursionError, MemoryError) as e:
            answer["syntax"] = f"{type(e).__name__}: {e}"[:_MAX_TEXT]
            raise
        load_module(self.module, code, self.code, self.path, self.modules)

    def get(self, request: dict[str, Any], answer: dict[str, Any]) -> Any:
        value = getattr(self.objects[request["r"]], request["n"])
        if request["r"] == 0 and isinstance(value, type):
            self.class_names.add(value.__name__)
            if issubclass(value, tuple) and hasattr(value, "_fields"):  # so that its instances come back as such
                self.reader.named[(value.__name__, *value._fields)] = value
        return self._written(value)

    def set(self, request: dict[str, Any], answer: dict[str, Any]) -> None:
        setattr(self.objects[request["r"]], request["n"], self.reader.read(request["v"]))

    def delete(self, request: dict[str, Any], answer: dict[str, Any]) -> None:
        delattr(self.objects[request["r"]], request["n"])

    def call(self, request: dict[str, Any], answer: dict[str, Any]) -> Any:
        function = self.objects[request["r"]]
        arguments = [self.reader.read(x) for x in request["a"]]
        keywords = {name: self.reader.read(x) for name, x in request["k"].items()}
        returned = [function(*arguments, **keywords)]  # a variable would count as one more holder of the value
        if type(returned[0]) in (list, dict) and not isinstance(function, type):
            return self.writer.write_unshared(returned)[0]

        (value,) = returned
        if isinstance(value, types.CoroutineType):
            return self._awaited(value, "a")
        if isinstance(value, types.AsyncGeneratorType):
            return self._awaited(_collected(value), "ai")
        is_made = isinstance(function, type) and type(value) is function and not hasattr(function, "_fields")
        return self._special(value, 0) if is_made else self._written(value)

    def special(self, request: dict[str, Any], answer: dict[str, Any]) -> Any:
        """Call a special method. The result of `next` is a list, which is empty at the end."""
        value = self.objects[request["r"]]
        name = request["n"]
        operands = [self.reader.read(x) for x in request["a"]]
        if name == "next":
            return self._written(_take_next(value))
        if name == "aiter":
            return self._awaited(_collected(value), "ai")

        method = _OPERATIONS.get(name) or getattr(type(value), f"__{name}__", None)
        if method is None:
            raise TypeError(f"{type(value).__name__!r} object has no __{name}__")
        result = method(value, *operands)
        if name == "aenter":
            return self._awaited(result, "a")
        if name in ("iter", "reversed") and type(result).__module__ == "builtins":
            return self._refer_to_iterator(result)
        return self._special(result, 0) if result is value else self._written(result)

    def value(self, request: dict[str, Any], answer: dict[str, Any]) -> Any:
        return self.copying_writer.write(list(read_value(self.objects[request["r"]])))

    def probe(self, request: dict[str, Any], answer: dict[str, Any]) -> bool:
        equals = equals_blank if request["n"] == "blank" else equals_anything
        return equals(self.objects[request["r"]])

    def next(self, request: dict[str, Any], answer: dict[str, Any]) -> Any:
        """Return the next items of an iterator, at most `n`; none where it has ended."""
        iterator = self.objects[request["r"]]
        items = []
        try:
            if request["v"] is not None:
                items.append(iterator.send(self.reader.read(request["v"])))
            items += islice(iterator, request["n"] - len(items))
        except StopIteration:
            pass
        except Exception as e:
            if not items:
                raise
            self.objects[request["r"]] = _failing(e)  # when the tests come to it
        return self._written(items)

    def text(self, request: dict[str, Any], answer: dict[str, Any]) -> str:
        how = request["how"]
        value = self.objects[request["r"]]
        if how == "str":
            text = str(value)
        elif how == "repr":
            text = repr(value)
        else:
            text = format(value, how)
        return str.__str__(text)

    def leave(self, request: dict[str, Any], answer: dict[str, Any]) -> bool:
        """End a `with` block, and return whether its error is swallowed."""
        value = self.objects[request["r"]]
        error = self._raised(request["x"]) if request["x"] else None
        result = getattr(type(value), f"__{request['n']}__")(value, type(error) if error else None, error, None)
        if request["n"] == "aexit":
            import asyncio

            result = asyncio.run(result)
        return bool(result)

    # -- values --

    def _written(self, value: Any) -> Any:
        if isinstance(value, _LAZY_ITERATORS) or type(value).__module__ == "itertools":
            return self._refer_to_iterator(value)
        return self.writer.write(value)

    def _refer_to_iterator(self, iterator: Any) -> Any:
        return {"r": [self._id(iterator), "iterator", [], 0, []]}

    def _special_or_base(self, value: Any, depth: int) -> Any:
        base = value if self._stays_object(value) else to_plain_base(value)
        return self._special(value, depth) if base is value else self.writer.write_content(base, depth)

    def _stays_object(self, value: Any) -> bool:
        """Whether the task names the value's class, and it has methods of its own, which plain data would lack."""
        kind = type(value)
        if kind.__name__ not in self.class_names:
            return False
        members = [member for base in kind.__mro__ for member in vars(base).values()]
        functions = [getattr(member, "fget", member) for member in members]
        return any(isinstance(each, types.FunctionType) and each.__globals__ is vars(self.module) for each in functions)

    def _special(self, value: Any, depth: int) -> Any:
        if isinstance(value, BaseException):
            return {"X": self._exception(value)}
        if isinstance(value, types.ModuleType):
            return {"r": [0, "module", [], 0, []]}
        if isinstance(value, type):
            return {"r": [self._id(value), "class", *self._describe_class(value)]}
        if isinstance(value, _FUNCTIONS):
            return {"r": [self._id(value), "function", [], 0, []]}

        described = [self._id(value), "object", *self._describe_class(type(value))]
        if isinstance(value, enum.Enum) and isinstance(value, tuple(ENUM_BASES.values())):
            described.append(self.writer.write(convert_to_plain_base(value)))
        return {"r": described}

    def _describe_class(self, kind: type) -> list[Any]:
        """Return a class's family, its number and its special methods."""
        number = self._id(kind)
        if number not in self.descriptions:
            self.descriptions[number] = [describe_family(kind), number, _list_special_methods(kind)]
        return self.descriptions[number]

    def _id(self, value: Any) -> int:
        if id(value) not in self.ids:
            self.ids[id(value)] = number = len(self.objects)
            self.objects[number] = value  # kept, so that no other gets its id
        return self.ids[id(value)]

    def _read_special(self, value: dict[str, Any], depth: int) -> Any:
        ((tag, inner),) = value.items()
        if tag == "R":
            return self.objects[inner]
        if tag == "cb":
            return self._callback(*inner)
        if tag == "E":
            return self._exception_kind(inner)
        if tag == "G":
            found: Any = __import__(inner[0], fromlist=["*"])
            for name in inner[1].split("."):
                found = getattr(found, name)
            return found
        if tag == "X":
            return self._raised(inner)
        if tag == "factory":
            return self._read_special(inner, depth)
        if tag == "ob":
            return object()
        raise InvalidMessage(f"a value with the unknown tag {tag!r}")

    def _callback(self, number: int, name: str, doc: str) -> Callable[..., Any]:
        if number in self.callbacks:
            return self.callbacks[number]

        def of_the_tests(*arguments: Any, **keywords: Any) -> Any:
            arguments_json = [self._written(x) for x in arguments]
            keywords_json = {name: self._written(x) for name, x in keywords.items()}
            self.open_callbacks += 1
            try:
                self._send({"cb": number, "a": arguments_json, "k": keywords_json})
                while "op" in (answer := self.wire.receive()):
                    self._do(answer)
            finally:
                self.open_callbacks -= 1

            self.containers.apply_all(answer, self.reader)
            if "x" in answer:
                raise self._raised(answer["x"])
            return self.reader.read(answer["v"])

        of_the_tests.__name__ = of_the_tests.__qualname__ = name
        of_the_tests.__doc__ = doc or None
        self.callbacks[number] = of_the_tests
        return of_the_tests

    def _exception(self, error: BaseException) -> dict[str, Any]:
        encoded: dict[str, Any] = {"f": describe_family(type(error))}
        if type(error).__module__ != "builtins":  # the tests may ask for its properties and methods
            encoded["r"] = self._id(error)
        attributes = {name: value for name, value in vars(error).items() if name[:1] != "_"}
        for name, value in (("a", error.args), ("d", attributes)):
            try:
                encoded[name] = self.exception_writer.write(value)
            except Exception:
                encoded[name] = None
        try:
            encoded["s"] = str.__str__(str(error))[:_MAX_TEXT]
        except Exception:
            encoded["s"] = ""
        return encoded

    def _not_in_an_exception(self, value: Any, depth: int) -> Any:
        base = to_plain_base(value)
        if base is value:
            raise NotPlainData(type(value).__name__)
        return self.exception_writer.write(base, depth)

    def _raised(self, encoded: dict[str, Any]) -> BaseException:
        """Rebuild an exception sent by the tests' side."""
        kind = self._exception_kind(encoded["f"])
        arguments = self.reader.read(encoded["a"]) if encoded["a"] else ()
        return kind(*arguments)

    def _exception_kind(self, family: list[Any]) -> Any:
        """Return the answer's or Python's class of that name, or else create one with the same name and bases."""
        name, _, bases = family
        kind = vars(self.module).get(name, getattr(builtins, name, None)) or self.kinds.get(name)
        if not isinstance(kind, type):
            self.kinds[name] = kind = type(name, tuple(map(self._exception_kind, bases)) or (Exception,), {})
        return kind

    def _awaited(self, coroutine: Any, tag: str) -> Any:
        import asyncio

        try:
            return {tag: self._written(asyncio.run(coroutine))}
        except PeerGone:
            raise
        except BaseException as e:
            return {"ax": self._exception(e)}


def _list_special_methods(kind: type) -> list[str]:
    members: dict[str, Any] = {"__hash__": object.__hash__}
    for base in reversed(kind.__mro__[:-1]):  # without `object`, whose comparisons are no methods of the class's own
        members.update(vars(base))
    return sorted(name for name in SPECIAL_METHODS if members.get(f"__{name}__") is not None)


def _take_next(iterator: Any) -> list[Any]:
    try:
        return [next(iterator)]
    except StopIteration:
        return []


def _failing(error: Exception) -> Iterator[Any]:
    raise error
    yield


class _Printed(io.BytesIO):
    """Replaces `sys.stdout.buffer`. It ignores `close`, which an answer's own wrapper stream would call."""

    def close(self) -> None: ...


async def _collected(values: Any) -> list[Any]:
    return [value async for value in values]

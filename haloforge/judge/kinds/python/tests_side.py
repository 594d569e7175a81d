"""The tests' side: the answer as its tests see it, through a wire.

Plain data arrives as exact builtin types, everything else as a reference (references.py); see operators.py.
A refusal fails the run for good, whatever the tests do with the exception: `RemoteSolution.failure` stays.
"""

from __future__ import annotations

import functools
import sys
import threading
import types
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NoReturn

from haloforge.judge.kinds.python.families import (
    MAX_CLASSES,
    check_class_name,
    find_builtin_base,
    list_family_names,
)
from haloforge.judge.kinds.python.operators import READING_METHODS, Operators, extend_label
from haloforge.judge.kinds.python.references import Class, Function, Reference, find_enum_base, unwrap_reference
from haloforge.judge.kinds.python.remote_errors import RemoteErrors
from haloforge.judge.kinds.python.sharing import SharedContainers
from haloforge.judge.kinds.python.values import Value
from haloforge.judge.kinds.python.wire import (
    PLAIN_TYPES,
    SPECIAL_METHODS,
    InvalidMessage,
    NotPlainData,
    PeerGone,
    Reader,
    Wire,
    Writer,
    describe_family,
    to_plain_base,
)

GONE = "gone"
REFUSED = "refused"
BROKEN = "broken"
NEEDS_ONE_PROCESS = "needs one process"
_MAX_CALLBACK_DEPTH = 60
"""The maximum depth of nested callbacks; each takes a few frames of the interpreter's stack."""
_MAX_DOC_LENGTH = 2000
_ONE_BY_ONE = 50
"""Items of an iterator that are asked for singly; then ever more at once."""
_MAX_ITEMS = 1_000_000
_MALFORMED = (InvalidMessage, KeyError, TypeError, ValueError, IndexError, AttributeError, RecursionError, MemoryError)
"""What reading a reply of the wrong shape raises."""
_VALUE_LABEL = "the value of an object"
"""What an object holds is the answer's own affair, so it is not compared with what the reference's objects hold."""


class Refused(BaseException):
    """The run has failed for good. No subclass of Exception: tests may expect those."""


class _ObjectOfTests(NotPlainData):
    """An object that the tests made. Unlike a value that is too large or too deep, it cannot come from the answer."""


class RemoteSolution:
    """The answer, as the tests' process sees it. If `failure` is set, the run has failed, whatever the tests say."""

    def __init__(
        self,
        wire: Wire,
        expected: Mapping[str, Sequence[str]] | None = None,
        copied: Sequence[str] = (),
        keeps_identity: bool = False,
        class_names: Sequence[str] = (),
        has_constructors: bool = True,
    ) -> None:
        """
        Args:
            expected: label → kinds of values that came for it from the reference solution; what else comes fails.
                {}: there is none. None: this is the reference.
            copied: labels of the calls that get copies of their arguments, so that they cannot change them.
            keeps_identity: an object of the answer that arrives twice is the same one for `is`. It then keeps its
                first label, by which less is refused, so this is only for tests that need it.
            class_names, has_constructors: see plan.Suite.
        """
        self.wire = wire
        self.is_reference = expected is None
        self.expected = {label: frozenset(kinds) for label, kinds in (expected or {}).items()}
        self.failure: str | None = None
        self.reason = ""
        """GONE | REFUSED | BROKEN | NEEDS_ONE_PROCESS where there is a failure."""
        self.kinds: dict[str, set[str]] = {}
        self.references: dict[int, Any] | None = {} if keeps_identity else None
        self.changed: set[str] = set()
        """Labels of the calls whose arguments the answer has changed, at once or later."""
        self.syntax_error: str | None = None
        self.containers = SharedContainers(is_tests_side=True, unshared_labels=copied)
        self.writer = Writer(self._write_special, self.containers.assign_number)
        self.reader = Reader(self._read_special, READING_METHODS | {"get"}, self.containers.adopt)
        self.reader.too_long = self._too_long  # type: ignore[method-assign]
        self.errors = RemoteErrors(self)
        self.operators = Operators(self, class_names)
        self.has_constructors = has_constructors
        self.is_decoding = False
        self.label = ""
        """The label of the value that is being read."""
        self.found: set[str] = set()
        self.callables: list[Callable[..., Any]] = []
        self.numbers: dict[tuple[int, str], int] = {}
        self.classes: dict[tuple[str, frozenset[str], type | None], type] = {}
        self.looked_up = ""
        """The attribute that is being read, whose name a class goes by."""
        self.nested = 0
        self.unwanted: set[str] = set()
        """Labels of objects that the reference solution does not return. Any use of them fails the run."""
        self.lock = threading.RLock()
        """Tests may call from several threads."""

    def fail(self, why: str, reason: str = REFUSED) -> NoReturn:
        if self.failure is None:
            self.failure = why
            self.reason = reason
        raise Refused(self.failure)

    def leave_split(self, why: str) -> NoReturn:
        """End the run because the tests do something that no answer in another sandbox could follow."""
        self.fail(why, NEEDS_ONE_PROCESS)

    def expects_object(self, label: str) -> bool:
        """Whether the reference solution gives an object or a class under this label."""
        return self.is_reference or not self.expected.get(label, frozenset()).isdisjoint(("object", "class"))

    # -- requests --

    def load(self) -> None:
        """Run the answer's module. Raises what it raises."""
        self._request({"op": "load"}, "import")

    def get(self, number: int, name: str, label: str) -> Any:
        value = self._request({"op": "get", "r": number, "n": name}, label, name)
        if number == 0 and isinstance(value, Class) and self.has_constructors and not name.isupper():
            self.operators.class_names.add(name)
        return value

    def assign(self, number: int, name: str, value: Any) -> None:
        label = f"set {name}"
        with self.lock:
            self._request({"op": "set", "r": number, "n": name, "v": self._encode(value, label)}, label)

    def delete(self, number: int, name: str) -> None:
        self._request({"op": "delete", "r": number, "n": name}, f"del {name}")

    def call(self, number: int, label: str, arguments: tuple[Any, ...], keywords: dict[str, Any]) -> Any:
        label = extend_label(label, "()")
        with self.lock:
            request = {
                "op": "call",
                "r": number,
                "a": [self._encode(x, label) for x in arguments],
                "k": {name: self._encode(x, label) for name, x in keywords.items()},
            }
            return self._request(request, label)

    def text(self, number: int, label: str, how: str) -> str:
        value = self._request({"op": "text", "r": number, "how": how}, f"{how}({label})")
        if type(value) is not str:
            self.fail("no text where a text belongs", BROKEN)
        return value

    def call_special(self, number: int, label: str, name: str, operands: Sequence[Any]) -> Any:
        """Call the special method `name`. The result gets the label."""
        with self.lock:
            encoded = [self._encode(operand, label) for operand in operands]
            return self._request({"op": "special", "r": number, "n": name, "a": encoded}, label)

    def leave(self, number: int, label: str, name: str, error: BaseException | None) -> bool:
        """End a `with` block, and return whether the answer would swallow its error."""
        request = {"op": "leave", "r": number, "n": name, "x": self.errors.encode(error) if error else None}
        return self._request(request, f"end of with {label}") is True

    def read_value(self, number: int) -> Value:
        try:
            content, are_fields = self._request({"op": "value", "r": number}, _VALUE_LABEL)
            return Value(dict(content) if are_fields else content, bool(are_fields))
        except Exception:  # it cannot be read or sent, so nothing is known to equal it
            return Value(object(), are_fields=False)

    def probe(self, number: int, against: str) -> bool:
        """Return whether an object equals "anything", or a "blank" one of its class."""
        return self._request({"op": "probe", "r": number, "n": against}, _VALUE_LABEL) is not False

    def hash(self, number: int) -> int:
        """Return an object's hash. This may be asked while a set is being decoded, so no container is synchronised."""
        with self.lock:
            try:
                self.wire.send({"op": "hash", "r": number})
                reply = self.wire.receive()
            except (PeerGone, InvalidMessage):
                self.fail("the answer's process gave no hash", BROKEN)
        if type(reply.get("v")) is not int:
            raise TypeError("unhashable object")
        return reply["v"]

    def _request(self, request: dict[str, Any], label: str, name: str = "") -> Any:
        with self.lock:
            return self._exchange(request, label, name)

    def _exchange(self, request: dict[str, Any], label: str, name: str) -> Any:
        if self.failure is not None:
            raise Refused(self.failure)
        try:
            if not self.wire.quiet():
                raise InvalidMessage("it sent a message without being asked")
            self._send(request, is_callback=self.nested > 0)
            answer = self._receive()
            while "cb" in answer:
                self._send(self._run_callback(answer, label), is_callback=True)
                answer = self._receive()

            if "x" not in answer:
                value = self._decode(answer["v"], label, name)
                self.containers.forget(answer.get("forget", ()))
                return value
            if type(answer.get("syntax")) is str:
                self.syntax_error = answer["syntax"]
            error = self._decode({"X": answer["x"]}, f"error of {label}")
            self.containers.forget(answer.get("forget", ()))
        except PeerGone:
            self.fail("the answer's process ended before all tests had run", GONE)
        except _MALFORMED as e:
            self.fail(f"the answer's process sent an invalid message: {e}", BROKEN)
        raise error

    def _send(self, message: dict[str, Any], is_callback: bool) -> None:
        try:
            changes = self.containers.describe_changes(self.writer, is_callback)
        except NotPlainData as e:
            self._refuse_to_send(e)
        self.wire.send(message | changes)

    def _receive(self) -> dict[str, Any]:
        answer = self.wire.receive()
        for name, stream in (("o", sys.stdout), ("e", sys.stderr)):
            text = answer.get(name)
            if type(text) is str:
                stream.write(text)

        for change, label, is_argument in self.containers.list_changes(answer):
            if is_argument:
                self.changed.add(label)
            self.containers.apply(change, self._decode(change[1], f"argument of {label}" if is_argument else label))
        return answer

    def _decode(self, json_value: Any, label: str, name: str = "") -> Any:
        """Decode a value and record its kinds under `label`. `name` is the attribute being looked up, if any."""
        self.label = label
        self.found = set()
        self.looked_up = name
        self.reader.nan = False
        self.reader.empty = ""
        self.containers.label = label

        self.is_decoding = True
        try:
            value = self._read(json_value, label)
        finally:
            self.is_decoding = False
        if label != _VALUE_LABEL:
            self._compare(label, self.found)
        return value

    def _read(self, json_value: Any, label: str) -> Any:
        has_nan = self.wire.nan
        is_tagged = type(json_value) is dict and len(json_value) == 1
        tag = next(iter(json_value)) if is_tagged else ""
        if tag in ("a", "ax", "ai"):  # an awaitable's result, its exception, or an async iterator's items
            inner = json_value[tag]
            awaited: Any = self.errors.decode(inner) if tag == "ax" else self.reader.read(inner)
            value = _async_iterator(awaited) if tag == "ai" else _awaitable(awaited, tag == "ax")
            self.found.add("awaitable")
        else:
            value = self.reader.read(json_value)

        if self.reader.nan or has_nan:
            self.found.add("NaN")
        if self.reader.empty and "numpy" in sys.modules and tag != "X" and label != _VALUE_LABEL:
            self.found.add("empty array or list")
            if self.reader.empty == "array" and not self.is_reference and label not in self.expected:
                self.operators.doubt_task(f"{label} gave an empty array, which numpy finds equal to any other")
        return value

    def _compare(self, label: str, found: set[str]) -> None:
        self.kinds.setdefault(label, set()).update(found or {"plain"})
        allowed = self.expected.get(label)
        if allowed is None or found <= allowed:
            return

        unexpected = found - allowed
        if unexpected <= {"object", "function"}:  # `stack.push(1)` may return the stack, which the tests ignore
            self.unwanted.add(label)
            return
        kind = min(unexpected)
        what = kind if kind == "NaN" else f"an {kind}"
        self.fail(f"{label} gave {what}, where the reference solution gives none")

    def _run_callback(self, answer: dict[str, Any], label: str) -> dict[str, Any]:
        number = answer["cb"]
        arguments = answer["a"]
        keywords = answer["k"]
        is_known = type(number) is int and 0 <= number < len(self.callables)
        if not is_known or type(arguments) is not list:
            raise InvalidMessage("a call of a function that it never got")
        if self.nested >= _MAX_CALLBACK_DEPTH:
            raise InvalidMessage(f"more than {_MAX_CALLBACK_DEPTH} nested calls")
        given = [self._decode(x, f"{label} calling back") for x in arguments]
        named = {str(name): self._decode(x, f"{label} calling back") for name, x in keywords.items()}
        self.containers.forget(answer.get("forget", ()))

        self.nested += 1
        try:
            value = self.callables[number](*given, **named)
        except AssertionError as e:  # the answer must not swallow it
            self.fail(f"a check failed in a function that the tests gave to the answer: {e}", "check")
        except Exception as e:
            return {"x": self.errors.encode(e)}
        finally:
            self.nested -= 1
        return {"v": self._encode(value, label)}

    # -- values from the answer --

    def _read_special(self, value: dict[str, Any], depth: int) -> Any:
        ((tag, inner),) = value.items()
        if tag == "X":
            self.found.add("exception")
            return self.errors.decode(inner)
        if tag == "factory":  # of a defaultdict: what it makes is checked as a part of that value
            request = {"op": "call", "r": int(inner["r"][0]), "a": [], "k": {}}
            return functools.partial(self._request, request, self.label)
        if tag != "r":
            raise InvalidMessage(f"a value with the unknown tag {tag!r}")
        number, what, family, class_number, methods, *_ = inner
        are_numbers = type(number) is int and type(class_number) is int
        if not are_numbers or type(what) is not str or not SPECIAL_METHODS.issuperset(methods):
            raise InvalidMessage("an invalid reference")
        label = self.label
        if what == "module":
            self.fail(f"the tests use the module {label} through the answer; the tests must import it themselves")
        if what == "iterator":
            return self._iterate(number, label)

        # Where the reference gives plain data, such as a named tuple, an answer may give a class that the task names.
        is_named = what == "object" and not self.operators.class_names.isdisjoint(list_family_names(family))
        if self.is_reference or not is_named:
            self.found.add(what if what in ("function", "class") else "object")
        if what == "class" and (family[1], family[0]) in PLAIN_TYPES:
            return PLAIN_TYPES[family[1], family[0]]

        is_expected = self.found <= self.expected.get(label, self.found)
        if what == "class" or self.references is None or not is_expected or label == _VALUE_LABEL:
            return self._make_reference(inner, depth)
        if number not in self.references:
            self.references[number] = self._make_reference(inner, depth)
        return self.references[number]

    def _make_reference(self, described: list[Any], depth: int) -> Any:
        """Return a stand-in for a function, a class or an object of the answer."""
        number, what, family, class_number, methods, *content = described
        label = self.label
        if what == "function":
            return Function(self, number, label)

        is_class_attribute = what == "class" and self.looked_up and not depth
        name = self.looked_up if is_class_attribute else check_class_name(family[0])
        if what == "class" and find_builtin_base(family):
            return self.errors.take_class(family, name, number)
        kind = self._class(name, list_family_names(family), class_number, frozenset(methods))
        if what == "class":
            Class.point(kind, self, number, label)
            return kind
        return Class.instantiate(kind, self, number, label, *map(self.reader.read, content))

    def _class(self, name: str, names: frozenset[str], number: int, methods: frozenset[str]) -> type:
        """Return the cached proxy class for the answer's class of that name."""
        key = (name, methods, find_enum_base(names))
        if key not in self.classes:
            if len(self.classes) >= MAX_CLASSES:
                raise InvalidMessage(f"more than {MAX_CLASSES} classes")
            self.classes[key] = Class.make(name, names | {name}, methods)
            Class.point(self.classes[key], self, number, f"type({self.label})")
        return self.classes[key]

    def _iterate(self, number: int, label: str) -> Iterator[Any]:
        """Yield the items of an answer's iterator, advancing it remotely on demand."""
        taken = 0
        sent = None
        while taken < _MAX_ITEMS:
            count = 1 if taken < _ONE_BY_ONE else taken
            request = {"op": "next", "r": number, "n": count, "v": self._encode(sent, label)}
            items = self._request(request, extend_label(label, " items"))
            if type(items) is not list or len(items) > count:
                self.fail("invalid items of an iterator", BROKEN)
            if not items:
                return
            for item in items:
                sent = yield item
            taken += count
        self._too_long()

    def _too_long(self) -> None:
        self.fail("an iterator of the answer gives too many items")

    # -- values to the answer --

    def _encode(self, value: Any, label: str) -> Any:
        """Encode a value for the request with this label."""
        self.containers.label = label
        try:
            return self.writer.write(value)
        except NotPlainData as e:
            self._refuse_to_send(e)

    def can_send(self, value: Any) -> bool:
        """Whether a value consists of plain data and references. Nothing is shared or registered by asking."""

        def write_reference(inner: Any, depth: int) -> Any:
            if not isinstance(inner, Reference | Class) and to_plain_base(inner) is inner:
                raise NotPlainData(type(inner).__name__)

        try:
            Writer(write_reference).write(value)
        except NotPlainData:
            return False
        return True

    def _refuse_to_send(self, error: NotPlainData) -> NoReturn:
        why = f"its tests give the answer {error}, which is no plain data"
        if isinstance(error, _ObjectOfTests):
            self.leave_split(why)
        self.fail(why)

    def _write_special(self, value: Any, depth: int) -> Any:
        if isinstance(value, (Reference, Class)):
            return {"R": unwrap_reference(value)[1]}
        path = _find_import_path(value) if isinstance(value, _NAMED) else None
        if path:
            return {"G": path}  # a function of the tests' process would run there with whatever the answer gives it
        if isinstance(value, type) and issubclass(value, BaseException):
            if self.errors.is_answers_class(value):
                return {"G": ["solution", value.__name__]}
            self.errors.register(value)
            return {"E": describe_family(value)}
        if isinstance(value, BaseException):
            return {"X": self.errors.encode(value)}
        if type(value) is object:
            return {"ob": 0}
        base = to_plain_base(value)
        if base is not value:
            return self.writer.write_content(base, depth)
        if callable(value):
            name = str(getattr(value, "__name__", ""))
            key = (id(getattr(value, "__self__", value)), name)  # `seen.append` is a new object each time
            if key not in self.numbers:
                self.numbers[key] = len(self.callables)
                self.callables.append(value)  # kept, so that no other gets its id
            return {"cb": [self.numbers[key], name, str(value.__doc__ or "")[:_MAX_DOC_LENGTH]]}
        raise _ObjectOfTests(f"an object of the class {type(value).__name__}")


_NAMED = (type, types.BuiltinFunctionType, types.MethodDescriptorType, types.FunctionType)


def _find_import_path(value: Any) -> list[str] | None:
    """Return [module, name] of something of the standard library or numpy that the other side has too."""
    module = getattr(value, "__module__", None) or getattr(getattr(value, "__objclass__", None), "__module__", "")
    is_shared = isinstance(module, str) and module.partition(".")[0] in {*sys.stdlib_module_names, "numpy"}
    if not is_shared or module not in sys.modules:
        return None
    found: Any = sys.modules[module]
    for name in value.__qualname__.split("."):
        found = getattr(found, name, None)
    return [module, value.__qualname__] if found is value else None


async def _awaitable(value: Any, fails: bool) -> Any:
    if fails:
        raise value
    return value


async def _async_iterator(values: list[Any]) -> Any:
    for value in values:
        yield value

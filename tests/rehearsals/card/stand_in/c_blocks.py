"""Triton's tensors, which it calls blocks, as C arrays and loops."""

from collections.abc import Callable
from dataclasses import dataclass
from math import prod

from .c_expressions import name_held_type, name_stored_type


@dataclass
class Block:
    """A C array, or an expression of its indexes that is computed where it is used. A scalar has the shape ()."""

    shape: tuple[int, ...]
    element: str
    at: Callable[[list[str]], str]
    """Returns the C expression for the value at an index."""

    @property
    def scalar(self):
        return self.at([])

    def dereference(self, index):
        """Return the memory that this block of pointers points to at an index."""
        return f"*({name_stored_type(self.element.removeprefix('*'))} *){self.at(index)}"


def flatten(shape, index):
    terms = [f"({position}) * {prod(shape[axis + 1 :])}" for axis, position in enumerate(index)]
    return " + ".join(terms) or "0"


class CodeWriter:
    """Collects the lines of a C function."""

    def __init__(self):
        self.lines = []
        self._variables = 0

    def write(self, *lines):
        self.lines += lines

    def _name_variable(self):
        self._variables += 1
        return f"v{self._variables}"

    def declare(self, shape, element):
        name = self._name_variable()
        if not shape:
            self.write(f"{name_held_type(element)} {name};")
            return Block(shape, element, lambda _: name)

        self.write(f"static {name_held_type(element)} {name}[{prod(shape)}];")  # it may be too large for the stack
        return Block(shape, element, lambda index: f"{name}[{flatten(shape, index)}]")

    def open_loops(self, shape):
        """Open a loop over each axis, with one brace for all, and return the index."""
        index = [self._name_variable() for _ in shape]
        heads = [f"for (int {name} = 0; {name} < {size}; {name}++) " for name, size in zip(index, shape, strict=True)]
        self.write("".join(heads) + "{")
        return index

    def for_each(self, shape, make_statement):
        index = self.open_loops(shape)
        self.write(make_statement(index), "}")

    def assign(self, target, source):
        self.for_each(target.shape, lambda index: f"{target.at(index)} = {source.at(index)};")

    def keep(self, source):
        """Compute a block into a new variable."""
        target = self.declare(source.shape, source.element)
        self.assign(target, source)
        return target

    def assign_all(self, targets, sources):
        """Assign at once: a source may read one of the targets."""
        copies = [self.keep(source) for source in sources]
        for target, copy in zip(targets, copies, strict=True):
            self.assign(target, copy)

"""Translates a kernel from Triton's first IR (TTIR) to C, in which its programs run one after the other.

The IR is read as text, line by line. That is the stand-in's brittle part: after a new pin of Triton, look here first.
An operation `x` is translated by the method `do_x`, or else as one of the elementwise FORMULAS.
"""

import re
from collections import Counter
from dataclasses import dataclass

from . import c_expressions as c
from .c_blocks import Block, CodeWriter, flatten

NAME = r"%[\w$.#-]+"
"""Matches a value, such as %3, %offsets or %result#1."""
TYPE = r"tensor<[^<>]*(?:<[^<>]*>)?>|!tt\.ptr<[^<>]*>|\b(?:i\d+|b?f\d+)\b"
"""Matches a type, such as tensor<4x8x!tt.ptr<f32>>, !tt.ptr<i64> or bf16."""
PARAMETER = f"({NAME}): ({TYPE})"
MAX_EXPRESSION_LENGTH = 500

KERNEL = """{prelude}
const int sizes[] = {{{sizes}}};

static void program(const uint64_t *arguments, const unsigned *grid, int program_x, int program_y, int program_z) {{
{body}
}}

void run(const uint64_t *arguments, const unsigned *grid) {{
  for (unsigned z = 0; z < grid[2]; z++)
    for (unsigned y = 0; y < grid[1]; y++)
      for (unsigned x = 0; x < grid[0]; x++) program(arguments, grid, x, y, z);
}}
"""
"""libraries/driver.c calls `run`, and reads the bytes of each argument from `sizes`."""


def parse_type(text):
    """Return the shape and the element."""
    sizes, element = re.fullmatch(r"(?:tensor<)?((?:\d+x)*)(.*?)>*", text).groups()
    shape = tuple(int(size) for size in sizes.split("x")[:-1])
    return shape, element.replace("!tt.ptr<", "*")


def parse_result_names(text):
    """Return the names left of an equals sign. `%r:2` stands for `%r#0` and `%r#1`."""
    names = []
    for name, count in re.findall(rf"({NAME})(?::(\d+))?", text):
        names += [f"{name}#{number}" for number in range(int(count))] if count else [name]
    return names


@dataclass
class Operation:
    name: str
    """Without its dialect, such as addf for arith.addf."""
    text: str
    """All that follows the name."""
    operands: list[Block]
    types: list[tuple[tuple[int, ...], str]]
    """The types in the text. The result's is the last."""

    def read_number(self, attribute):
        return int(re.search(rf"{attribute} = (\d+)", self.text)[1])

    @property
    def first_word(self):
        return re.match(r"\s*(\w+)", self.text)[1]


class Translator:
    def __init__(self, ttir):
        self.lines = (line.strip() for line in ttir.splitlines())
        self.mentions = Counter(re.findall(NAME, ttir))
        self.code = CodeWriter()
        self.values = {}
        self.on_yield = []
        """For each open region, the function that takes the values which it ends with."""

        # The labels of jumps with their parameters. Where one is defined, a comment lists the jumps to it.
        labels = re.findall(r"\^(bb[1-9]\d*)(.*)", ttir)
        self.labels = {label: re.findall(PARAMETER, rest) for label, rest in labels if "// " in rest}

    def translate(self):
        signature = next(line for line in self.lines if line.startswith("tt.func public"))
        sizes = []
        for number, (name, kind) in enumerate(re.findall(PARAMETER, signature)):
            _, element = parse_type(kind)
            self.values[name] = self.read_argument(number, element)
            sizes.append(c.count_bytes(element))

        for parameters in self.labels.values():
            for name, kind in parameters:
                self.values[name] = self.code.declare(*parse_type(kind))
        self.translate_region()

        sizes_text = ", ".join(map(str, [*sizes, 0]))
        return KERNEL.format(prelude=c.PRELUDE, sizes=sizes_text, body="\n".join(self.code.lines))

    def read_argument(self, number, element):
        value = c.reinterpret(f"arguments[{number}]", "uint64_t", element)
        return self.code.keep(Block((), element, lambda _: value))

    def translate_region(self, on_yield=None, arguments=()):
        """Translate up to the closing brace, and return its line."""
        self.on_yield.append(on_yield)
        for line in self.lines:
            if line.startswith("}"):
                self.on_yield.pop()
                return line
            if line.startswith("^bb0"):
                self.values.update(zip(re.findall(NAME, line), arguments, strict=True))
            elif line.startswith("^"):
                label = re.match(r"\^(bb\d+)", line)[1]
                self.code.write(f"{label}:;")
            elif line:
                self.translate_line(line)
        raise SyntaxError("a region does not end")

    def translate_into(self, targets, arguments=()):
        """Translate a region whose values are assigned to `targets`."""
        return self.translate_region(lambda values: self.code.assign_all(targets, values), arguments)

    def translate_line(self, line):
        left, full_name, text = re.fullmatch(r'(?:(%[^=]*) = )?"?([\w.]+)"?(.*)', line).groups("")
        names = parse_result_names(left)
        operands = [self.values.get(name) for name in re.findall(NAME, text)]
        types = [parse_type(kind) for kind in re.findall(TYPE, re.sub(NAME, "", text))]
        operation = Operation(full_name.rpartition(".")[2], text, operands, types)

        method = getattr(self, f"do_{operation.name}", None)
        results = method(operation) if method else self.translate_elementwise(operation, names[0])
        if isinstance(results, Block):
            results = [results]
        self.values.update(zip(names, results or [], strict=True))

    # ── arithmetic ──────────────────────────────────────────────────────────────────────────────────────────────

    def translate_elementwise(self, operation, result_name):
        shape, element = operation.types[0 if operation.name == "addptr" else -1]
        if operation.name in ("cmpi", "cmpf"):
            element = "i1"
        source_element = operation.operands[-1].element
        formula = self.choose_formula(operation, source_element, element)

        def compute(index):
            operands = [operand.at(index if operand.shape else []) for operand in operation.operands]
            return c.narrow(element, c.fill_formula(formula, source_element, *operands))

        # A block with a single use stays an expression, which saves an array and a loop.
        result = Block(shape, element, compute)
        is_reused = self.mentions[result_name] > 2
        is_long = len(compute(["i"] * len(shape))) > MAX_EXPRESSION_LENGTH
        return self.code.keep(result) if is_reused or is_long or not shape else result

    @staticmethod
    def choose_formula(operation, source_element, element):
        if operation.name in ("cmpi", "cmpf"):
            return c.make_comparison(operation.name, operation.first_word)
        if operation.name == "addptr":
            return "{0} + (int64_t){1} * " + str(c.count_bytes(element.removeprefix("*")))
        if operation.name == "bitcast":
            return c.reinterpret(c.to_stored(source_element, "{0}"), c.name_stored_type(source_element), element)
        if operation.name == "extern_elementwise":  # libdevice's functions have the names of libm's
            function = re.search(r'"__nv_(?:fast_)?(\w+)"', operation.text)[1]
            places = [f"{{{number}}}" for number in range(len(operation.operands))]
            return f"{function}({', '.join(places)})"
        if operation.name in ("extsi", "sitofp") and source_element == "i1":  # a signed bit is 0 or -1
            return "-{0}"
        return c.FORMULAS[operation.name]

    def do_dot(self, operation):
        left, right, sums = map(self.code.keep, operation.operands)

        def add_product(index):
            *batch, row, inner, column = index
            product = f"{left.at([*batch, row, inner])} * {right.at([*batch, inner, column])}"
            return f"{sums.at([*batch, row, column])} += {product};"

        self.code.for_each((*left.shape, right.shape[-1]), add_product)
        return sums

    def do_reduce(self, operation):
        """Translate a reduction, or a scan, which keeps the total after each step."""
        code = self.code
        is_scan = operation.name == "scan"
        axis = operation.read_number("axis")
        shape = operation.operands[0].shape
        outer_shape = shape[:axis] + shape[axis + 1 :]
        results = [code.declare(shape if is_scan else outer_shape, block.element) for block in operation.operands]

        outer_index = code.open_loops(outer_shape)
        totals = [code.declare((), block.element) for block in operation.operands]
        (step,) = code.open_loops((shape[axis],))
        position = f"({shape[axis] - 1} - {step})" if "reverse = true" in operation.text else step
        index = [*outer_index[:axis], position, *outer_index[axis:]]
        items = [self.read_item(block, index) for block in operation.operands]

        code.write(f"if (!{step}) {{")
        code.assign_all(totals, items)
        code.write("} else {")
        self.translate_into(totals, arguments=totals + items)
        code.write("}")

        for result, total in zip(results, totals, strict=True):
            code.write(f"{result.at(index if is_scan else outer_index)} = {total.scalar};")
        code.write("}}")
        return results

    do_scan = do_reduce

    def read_item(self, block, index):
        return self.code.keep(Block((), block.element, lambda _: block.at(index)))

    # ── new blocks, and new shapes ──────────────────────────────────────────────────────────────────────────────

    def do_constant(self, operation):
        value = re.match(r" (?:dense<)?([^ >]+)", operation.text)[1]
        shape, element = operation.types[-1] if operation.types else ((), "i1")
        if element.startswith("i"):
            value = {"true": "1", "false": "0"}.get(value, f"{value}ULL")
        elif value.startswith("0x"):  # infinities are written as their bits
            value = c.reinterpret(value, f"uint{8 * c.count_bytes(element)}_t", element)
        return Block(shape, element, lambda _: c.narrow(element, value))

    def do_poison(self, operation):
        return Block(*operation.types[-1], lambda _: "0")

    def do_get_program_id(self, operation):
        return Block((), "i32", lambda _: f"program_{operation.first_word}")

    def do_get_num_programs(self, operation):
        return Block((), "i32", lambda _: f"(int)grid[{'xyz'.index(operation.first_word)}]")

    def do_make_range(self, operation):
        start = operation.read_number("start")
        return Block(*operation.types[-1], lambda index: f"({start} + {index[0]})")

    def do_splat(self, operation):
        return Block(*operation.types[-1], lambda _: operation.operands[0].scalar)

    def do_broadcast(self, operation):
        source = self.code.keep(operation.operands[0])

        def read(index):
            return source.at(
                [position if size > 1 else "0" for position, size in zip(index, source.shape, strict=True)]
            )

        return Block(*operation.types[-1], read)

    def do_expand_dims(self, operation):
        axis = operation.read_number("axis")
        return Block(*operation.types[-1], lambda index: operation.operands[0].at(index[:axis] + index[axis + 1 :]))

    def do_trans(self, operation):
        order = [int(axis) for axis in re.search(r"i32: ([\d, ]+)", operation.text)[1].split(",")]

        def read(index):
            return operation.operands[0].at([index[order.index(axis)] for axis in range(len(order))])

        return Block(*operation.types[-1], read)

    def do_reshape(self, operation):
        source = self.code.keep(operation.operands[0])
        shape = operation.types[-1][0] if "->" in operation.text else ()
        leading = ["0"] * (len(source.shape) - 1)  # the array is flat, so its last index reaches every item
        return Block(shape, source.element, lambda index: source.at([*leading, flatten(shape, index)]))

    do_unsplat = do_reshape

    # ── memory ──────────────────────────────────────────────────────────────────────────────────────────────────

    def do_load(self, operation):
        return self.load(*operation.operands)

    def load(self, pointers, mask=None, otherwise=None):
        element = pointers.element.removeprefix("*")

        def read(index):
            value = c.to_held(element, pointers.dereference(index))
            if not mask:
                return value
            return f"{mask.at(index)} ? {value} : {otherwise.at(index) if otherwise else 0}"

        return self.code.keep(Block(pointers.shape, element, read))

    def do_store(self, operation):
        pointers, values, *mask = operation.operands

        def write(index):
            return f"{pointers.dereference(index)} = {c.to_stored(values.element, values.at(index))};"

        self.for_each_unmasked(pointers.shape, mask, write)

    def do_atomic_rmw(self, operation):
        pointers, values, *mask = operation.operands
        element = values.element
        formula = c.ATOMIC_FORMULAS[operation.first_word]
        old = self.code.declare(values.shape, element)

        def exchange(index):
            cell = pointers.dereference(index)
            new = c.fill_formula(formula, element, old.at(index), values.at(index))
            return f"{old.at(index)} = {c.to_held(element, cell)}, {cell} = {c.to_stored(element, new)};"

        self.for_each_unmasked(values.shape, mask, exchange)
        return old

    def for_each_unmasked(self, shape, masks, make_statement):
        def guard(index):
            conditions = [f"if ({mask.at(index)}) " for mask in masks]
            return "".join(conditions) + make_statement(index)

        self.code.for_each(shape, guard)

    # ── control flow ────────────────────────────────────────────────────────────────────────────────────────────

    def carry(self, text):
        """Make variables for the values that a loop carries, which the text lists as `%name = %start`."""
        starts = dict(re.findall(f"({NAME}) = ({NAME})", text))
        carried = {name: self.code.keep(self.values[start]) for name, start in starts.items()}
        self.values.update(carried)
        return list(carried.values())

    def do_for(self, operation):
        start, end, step = operation.operands[1:4]
        carried = self.carry(operation.text.partition("iter_args")[2])
        counter = self.code.keep(start)
        self.values[re.search(NAME, operation.text)[0]] = counter

        self.code.write(f"for (; {counter.scalar} < {end.scalar}; {counter.scalar} += {step.scalar}) {{")
        self.translate_into(carried)
        self.code.write("}")
        return carried

    def do_while(self, operation):
        carried = self.carry(operation.text)
        results = [self.code.declare(*kind) for kind in operation.types[len(carried) :]]

        def test(values):
            condition, *passed = values
            self.code.assign_all(results, passed)
            self.code.write(f"if (!{condition.scalar}) break;")

        self.code.write("for (;;) {")
        self.translate_region(test)
        self.translate_into(carried, arguments=results)
        self.code.write("}")
        return results

    def do_if(self, operation):
        results = [self.code.declare(*kind) for kind in operation.types]
        self.code.write(f"if ({operation.operands[0].scalar}) {{")
        closing_line = self.translate_into(results)
        if "else" in closing_line:
            self.code.write("} else {")
            self.translate_into(results)
        self.code.write("}")
        return results

    def do_yield(self, operation):
        self.on_yield[-1](operation.operands)

    do_condition = do_yield

    def do_return(self, operation):
        if operation.operands:  # the end of a reduction's region
            self.do_yield(operation)
        else:
            self.code.write("return;")

    def do_br(self, operation):
        """Translate a jump. A conditional one has two targets, of which the first is taken if the condition holds."""
        head = f"if ({operation.operands[0].scalar}) {{" if operation.name == "cond_br" else "{"
        for label, passed in re.findall(r"\^(bb\d+)([^^]*)", operation.text):
            parameters = [self.values[name] for name, _ in self.labels[label]]
            arguments = [self.values[name] for name in re.findall(NAME, passed)]
            self.code.write(head)
            self.code.assign_all(parameters, arguments)
            self.code.write(f"goto {label}; }}")
            head = "{"

    do_cond_br = do_br

    def do_assert(self, operation):
        condition = operation.operands[0]
        message = re.search(r'".*"', operation.text)[0]
        failure = f'fprintf(stderr, "device-side assert: %s", {message}), abort();'
        self.code.for_each(condition.shape, lambda index: f"if (!{condition.at(index)}) {failure}")

    def do_barrier(self, operation):
        """A program is one thread here, so there is nothing to wait for."""

    def do_assume(self, operation):
        """This is only a hint for the compiler."""

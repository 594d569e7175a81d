"""Triton's scalar types and arithmetic, as C.

An element is a type's name in Triton's IR, such as i32 or bf16, and begins with `*` for a pointer. 16-bit floats are
held as floats, and rounded after each operation.
"""

PRELUDE = r"""
#include <math.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#define BITS(from, to, x) (((union { from a; to b; }){.a = (x)}).b)
static inline float load_bf16(uint16_t x) { return BITS(uint32_t, float, (uint32_t)x << 16); }
static inline uint16_t store_bf16(float x) {
  uint32_t u = BITS(float, uint32_t, x);
  return x != x ? 0x7fc0 : (u + 0x7fff + (u >> 16 & 1)) >> 16; /* rounds to the nearest even */
}
static inline float load_f16(uint16_t x) { return BITS(uint16_t, _Float16, x); }
static inline uint16_t store_f16(float x) { return BITS(_Float16, uint16_t, x); }
#define rsqrt(x) (1 / sqrt(x))
#define rsqrtf(x) (1 / sqrtf(x))
#define isnanf(x) isnan(x)
#define isinff(x) (isinf(x) != 0)
#define finitef(x) isfinite(x)
"""
C_TYPES = {"i1": "uint8_t", "f16": "float", "bf16": "float", "f32": "float", "f64": "double"}
HALF_FLOATS = ("f16", "bf16")
NARROW_SIZES = {"i1": 1, "i8": 1, "i16": 2, "f16": 2, "bf16": 2, "i32": 4, "f32": 4}

CASTS = ("sitofp", "fptosi", "fptoui", "extf", "truncf", "fp_to_fp", "extsi", "trunci", "int_to_ptr", "ptr_to_int")
MATH_FUNCTIONS = ("exp", "exp2", "log", "log2", "sqrt", "rsqrt", "sin", "cos", "floor", "ceil", "erf")
FORMULAS = {
    **dict.fromkeys(CASTS, "{0}"),
    **dict.fromkeys(("extui", "uitofp"), "({unsigned}){0}"),
    **dict.fromkeys(("addi", "addf"), "{0} + {1}"),
    **dict.fromkeys(("subi", "subf"), "{0} - {1}"),
    **dict.fromkeys(("muli", "mulf"), "{0} * {1}"),
    **dict.fromkeys(("divf", "precise_divf"), "{0} / {1}"),
    **{name: name + "{f}({0})" for name in MATH_FUNCTIONS},
    # Masked lanes may divide by zero, which does not stop a GPU.
    "divsi": "{1} ? {0} / {1} : 0",
    "remsi": "{1} ? {0} % {1} : 0",
    "divui": "{1} ? ({unsigned}){0} / ({unsigned}){1} : 0",
    "remui": "{1} ? ({unsigned}){0} % ({unsigned}){1} : 0",
    "mulhiui": "({wide})({unsigned}){0} * ({unsigned}){1} >> 8 * sizeof({unsigned})",
    "andi": "{0} & {1}",
    "ori": "{0} | {1}",
    "xori": "{0} ^ {1}",
    "shli": "({unsigned}){0} << {1}",
    "shrsi": "{0} >> {1}",
    "shrui": "({unsigned}){0} >> {1}",
    "absi": "{0} < 0 ? -{0} : {0}",
    "minsi": "{0} < {1} ? {0} : {1}",
    "maxsi": "{0} > {1} ? {0} : {1}",
    "minui": "({unsigned}){0} < ({unsigned}){1} ? {0} : {1}",
    "maxui": "({unsigned}){0} > ({unsigned}){1} ? {0} : {1}",
    # The first two prefer a number to NaN, and the other two pass NaN on.
    "minnumf": "{0} < {1} || {1} != {1} ? {0} : {1}",
    "maxnumf": "{0} > {1} || {1} != {1} ? {0} : {1}",
    "minimumf": "{0} < {1} || {0} != {0} ? {0} : {1}",
    "maximumf": "{0} > {1} || {0} != {0} ? {0} : {1}",
    "negf": "-{0}",
    "absf": "fabs{f}({0})",
    "remf": "fmod{f}({0}, {1})",
    "precise_sqrt": "sqrt{f}({0})",
    "fma": "{0} * {1} + {2}",
    "clampf": "fmin{f}(fmax{f}({0}, {1}), {2})",
    "select": "{0} ? {1} : {2}",
}
"""The elementwise operations by their name in the IR, for `fill_formula`."""
ATOMIC_FORMULAS = {
    "exch": "{1}",
    "add": FORMULAS["addi"],
    "fadd": FORMULAS["addf"],
    "max": FORMULAS["maxsi"],
    "min": FORMULAS["minsi"],
    "umax": FORMULAS["maxui"],
    "umin": FORMULAS["minui"],
    "and": FORMULAS["andi"],
    "or": FORMULAS["ori"],
    "xor": FORMULAS["xori"],
}
RELATIONS = {"eq": "==", "ne": "!=", "lt": "<", "le": "<=", "gt": ">", "ge": ">="}


def count_bytes(element):
    return NARROW_SIZES.get(element, 8)


def name_held_type(element):
    """Return the C type of a variable that holds this element."""
    if element.startswith("*"):
        return "int64_t"
    return C_TYPES.get(element) or f"int{int(element[1:])}_t"


def name_stored_type(element):
    """Return the C type of this element in memory."""
    return "uint16_t" if element in HALF_FLOATS else name_held_type(element)


def to_held(element, stored):
    return f"load_{element}({stored})" if element in HALF_FLOATS else stored


def to_stored(element, held):
    return f"store_{element}({held})" if element in HALF_FLOATS else held


def reinterpret(bits, source_type, element):
    """Read an expression of the C type `source_type` as the bits of an element."""
    return to_held(element, f"BITS({source_type}, {name_stored_type(element)}, {bits})")


def narrow(element, expression):
    """Round or cut the expression to what the element can hold."""
    if element == "i1":
        return f"(({expression}) & 1)"
    return to_held(element, to_stored(element, f"(({name_held_type(element)})({expression}))"))


def fill_formula(formula, element, *operands):
    bits = 8 * count_bytes(element)
    if bits == 64:
        return formula.format(*operands, unsigned="uint64_t", wide="unsigned __int128", f="")
    return formula.format(*operands, unsigned=f"uint{bits}_t", wide="uint64_t", f="f")


def make_comparison(operation, predicate):
    """Return the formula of cmpi or cmpf. A leading `u` means unsigned for integers, and unordered for floats."""
    relation = RELATIONS[predicate[-2:]]
    if not predicate.startswith("u"):
        return "{0} " + relation + " {1}"
    if operation == "cmpi":
        return "({unsigned}){0} " + relation + " ({unsigned}){1}"
    return "{0} " + relation + " {1} || {0} != {0} || {1} != {1}"

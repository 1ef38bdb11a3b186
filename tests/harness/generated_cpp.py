"""Reads the generated C++ of a compiled module and tells which Python API a function calls.

"Runs without the GIL" and "builds nothing but its result" are promises about generated code, so tests check that code:

    body = function_body(generated_file("tenure._core.fence"), "Fence.try_lease_read")
    assert python_calls(body) <= {"__Pyx_PyLong_From_int64_t"}
"""

from __future__ import annotations

import functools
import re
from pathlib import Path

from tests.harness.compiled_sources import ROOT, compiled_modules

GENERATED = ROOT / "build" / "cython" / "cpp"

# Expand to nothing, or to counting a reference, without a call: no allocation, no lookup, no GIL hand-over.
HARMLESS = frozenset(
    [
        "__Pyx_RefNannyDeclarations",
        "__Pyx_RefNannySetupContext",
        "__Pyx_RefNannyFinishContext",
        "__Pyx_XGIVEREF",
        "__Pyx_GIVEREF",
        "__Pyx_GOTREF",
        "__Pyx_XGOTREF",
        "__Pyx_TraceDeclarations",
        "__Pyx_INCREF",
        "__Pyx_XINCREF",
        "__Pyx_DECREF",
        "__Pyx_XDECREF",
        "__Pyx_DECREF_SET",
        "__Pyx_NewRef",
        "Py_INCREF",
        "Py_DECREF",
        "__Pyx_PyBool_FromLong",
    ]
)
CALL = re.compile(r"\b(_?Py[A-Z_]\w*|__Pyx_\w+)\s*\(")
CYTHON_FUNCTION = re.compile(r"__pyx_f_\w+")
INLINE = re.compile(r"^static CYTHON_INLINE [^(\n]*(__pyx_f_\w+)\(", re.MULTILINE)
INLINE_DEFINITION = re.compile(INLINE.pattern + r"[^\n;]*\{\n.*?^\}", re.MULTILINE | re.DOTALL)
COMMENT_OR_STRING = re.compile(r'/\*.*?\*/|//[^\n]*|"(?:\\.|[^"\\\n])*"', re.DOTALL)


def generated_file(name: str) -> Path:
    """The C++ of a module, or of the module that includes a file such as `tenure._core.fence`."""
    module = name if name in compiled_modules() else f"{name.rpartition('.')[0]}.compiled"
    for root in (GENERATED / "cython", GENERATED / "build" / "cython" / "proof"):
        if (path := root.joinpath(*module.split(".")).with_suffix(".cpp")).exists():
            return path
    raise FileNotFoundError(f"no generated C++ of {name} under {GENERATED}: build in place first")


@functools.lru_cache(maxsize=2)  # a file has megabytes, and a test asks for several of its functions
def code_of(path: Path) -> str:
    return COMMENT_OR_STRING.sub(" ", path.read_text())


def function_body(path: Path, name: str) -> str:
    """The body of the function `name`, without comments and strings.

    `name` is the name in the Cython source: of a `def` function or `Class.method` (its implementation `__pyx_pf_`, not
    the argument parser), or of a `cdef` function (`__pyx_f_`).
    """
    *classes, function = name.split(".")
    parts = path.with_suffix("").parts
    module = parts[len(parts) - 1 - parts[::-1].index("tenure") :]
    # Cython mangles a name as length and text of each package and class, with a running number before a method's name
    mangled = "".join(f"{len(part)}{part}_" for part in (*module, *classes))
    return _definition(path, rf"__pyx_(?:pf|f)_{mangled}\d*{re.escape(function)}")


def inline_callees(path: Path, body: str) -> dict[str, str]:
    """The bodies of the inline Cython functions that `body` calls, at any depth, by their mangled names."""
    inline = set(INLINE.findall(code_of(path)))
    callees: dict[str, str] = {}
    unread = [body]
    while unread:
        for name in inline.intersection(CYTHON_FUNCTION.findall(unread.pop())) - callees.keys():
            callees[name] = _definition(path, name)
            unread.append(callees[name])
    return callees


def inline_functions_in_use(path: Path) -> set[str]:
    """The mangled names of the inline functions that a module uses. It also defines all others of its `.pxd` files."""
    other_code = INLINE.sub("", INLINE_DEFINITION.sub("", code_of(path)))
    return set(inline_callees(path, other_code))


def _definition(path: Path, name: str) -> str:
    """The body of the one C++ function whose name matches this regular expression."""
    text = code_of(path)
    bodies = []
    for head in re.finditer(rf"{name}\s*\(", text):
        if not text.startswith("static ", text.rfind("\n", 0, head.start()) + 1):
            continue  # a call
        parameters_end = _matching(text, head.end() - 1, "()")
        rest = re.compile(r"\s*(noexcept)?\s*\{").match(text, parameters_end + 1)
        if rest:
            start = rest.end() - 1
            bodies.append(text[start : _matching(text, start, "{}") + 1])
    if len(bodies) != 1:
        raise LookupError(f"{len(bodies)} definitions of {name!r} in {path}")
    return bodies[0]


def _matching(text: str, start: int, pair: str) -> int:
    depth = 0
    for at in range(start, len(text)):
        if text[at] == pair[0]:
            depth += 1
        elif text[at] == pair[1]:
            depth -= 1
            if depth == 0:
                return at
    raise ValueError("unbalanced " + pair)


def hot_part(body: str) -> str:
    """The body up to Cython's error exit, which only runs when an exception was raised."""
    return re.split(r"^\s*__pyx_L\d+_error:;", body, maxsplit=1, flags=re.MULTILINE)[0]


def python_calls(body: str) -> set[str]:
    """Python API functions and Cython helpers that the code calls, other than counting references."""
    return set(CALL.findall(body)) - HARMLESS

"""Finds the Python C API calls in a function's generated C++.

Tests use this to check that a function runs without the GIL, or allocates only its result:

    body = function_body(generated_file("tenure._core.fence"), "Fence.try_lease_read")
    assert python_calls(body) <= {"__Pyx_PyLong_From_int64_t"}
"""

import functools
import re
from pathlib import Path

from tests.harness.compiled_sources import ROOT, compiled_modules

GENERATED = ROOT / "build" / "cython" / "cpp"

# No-ops and reference counting macros: these do not allocate, look up names or release the GIL.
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


@functools.lru_cache(maxsize=2)  # the files are large and read repeatedly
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
    # Cython prefixes each package and class name with its length, and each method name with a counter.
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
    """Return the mangled names of the inline functions that a module uses, rather than merely defines."""
    other_code = INLINE.sub("", INLINE_DEFINITION.sub("", code_of(path)))
    return set(inline_callees(path, other_code))


def _definition(path: Path, name: str) -> str:
    """The body of the one C++ function whose name matches this regular expression."""
    text = code_of(path)
    bodies = []
    for head in re.finditer(rf"{name}\s*\(", text):
        if not text.startswith("static ", text.rfind("\n", 0, head.start()) + 1):
            continue  # a call, not a definition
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
    """Return the Python API functions and Cython helpers called, ignoring reference counting."""
    return set(CALL.findall(body)) - HARMLESS

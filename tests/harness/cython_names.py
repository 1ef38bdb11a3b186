"""Reads which top-level names a Cython file binds, and which it uses.

Files in a folder share one namespace, so these names reveal clashes and dependencies between files.
This uses a simple statement scanner, because Cython's parser would take ten seconds on our sources.
"""

import functools
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

COMMENT_OR_STRING = re.compile(
    r'''#[^\n]*|(\b[rbfc]{1,2})?("""(?:\\.|[^\\])*?"""|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*')''', re.DOTALL
)
INNERMOST_BRACKETS = re.compile(r"\([^()\[\]{}]*\)|\[[^()\[\]{}]*\]|\{[^()\[\]{}]*\}")
WORD = re.compile(r"[A-Za-z_]\w*")
USED_WORD = re.compile(r"(?<![\w.])[A-Za-z_]\w*\b(?!=[^=])")  # excludes attributes and keyword arguments
FROM_IMPORT = re.compile(r"from ([\w.]+) c?import (.*)")
PLAIN_IMPORT = re.compile(r"c?import ([\w.]+)(?: as (\w+))?")
TYPE = re.compile(r"(?:c(?:type|p)?def )?(?:public |packed )*(struct|union|cppclass|enum|class|fused)\b ?(\w*)")
PYTHON_FUNCTION = re.compile(r"(?:async )?def (\w+)")
FUNCTION_POINTER = re.compile(r"[^(]*\(\*(\w+)\)")
TARGETS = re.compile(r"^([\w, ]+?)(?::[^=]+)? = |\bfor \(?([\w, ]+)\)? in |\bas (\w+)|(\w+) := |\blambda ([\w, ]+):")
C_DECLARATION = ("cdef ", "cpdef ", "ctypedef ")
COMPOUND = ("if ", "elif ", "else:", "for ", "while ", "try:", "except", "finally:", "with ")


@dataclass
class Statement:
    """A logical line without comments and strings, and the statements that are indented below it."""

    text: str
    body: list[Statement] = field(default_factory=list)

    def walk(self) -> Iterator[Statement]:
        yield self
        for inner in self.body:
            yield from inner.walk()


def without_text(found: re.Match[str]) -> str:
    """Strip a comment or string, keeping names used in f-strings."""
    expressions = re.findall(r"{([^{}]*)}", found[2]) if "f" in (found[1] or "") else ()
    return " ".join(USED_WORD.findall(COMMENT_OR_STRING.sub("", " ".join(expressions))))


@functools.cache
def statements(source: Path) -> list[Statement]:
    top = Statement("")
    open_blocks, pending = [(-1, top)], ""
    for line in COMMENT_OR_STRING.sub(without_text, source.read_text()).splitlines():
        pending = f"{pending} {line.strip()}" if pending else line.rstrip()
        if pending.endswith("\\") or sum(map(pending.count, "([{")) > sum(map(pending.count, ")]}")):
            pending = pending.removesuffix("\\")
        elif pending:
            indent = len(pending) - len(pending.lstrip())
            while open_blocks[-1][0] >= indent:
                open_blocks.pop()
            statement, pending = Statement(pending.strip()), ""
            open_blocks[-1][1].body.append(statement)
            open_blocks.append((indent, statement))
    return top.body


def listed(text: str) -> list[str]:
    """Split at top-level commas. Bracketed text is dropped, and `(` marks where parentheses were."""
    while (flat := INNERMOST_BRACKETS.sub(lambda found: "\0" if found[0][0] == "(" else " ", text)) != text:
        text = flat
    return text.replace("\0", "(").split(",")


def declared_by(text: str) -> list[str]:
    """Return the function, variable or parameter names in a C declaration."""
    if pointer := FUNCTION_POINTER.match(text):
        return [pointer[1]]
    text = re.sub(r"^(c(?:p|type)?def (?:inline )?)\([^()]*\)", r"\1tuple", text)
    return [word for item in listed(text) for word in WORD.findall(re.split(r"[(=:]", item)[0])[-1:]]


def assigned_by(text: str) -> list[str]:
    return [word for groups in TARGETS.findall(text) for word in WORD.findall(" ".join(groups))]


def defined_by(statement: Statement, *, is_declaration: bool = False) -> Iterator[str]:
    text = statement.text
    if text.startswith("cdef extern") or text == "cdef:":
        for inner in statement.body:
            yield from defined_by(inner, is_declaration=True)
    elif kind := TYPE.match(text):
        yield from filter(None, [kind[2]])
        if kind[1] == "enum":
            for values in (text.partition(":")[2], *(inner.text for inner in statement.body)):
                yield from declared_by(values)
    elif function := PYTHON_FUNCTION.match(text):
        yield function[1]
    elif is_declaration or text.startswith(C_DECLARATION):
        yield from declared_by(text) if text != "pass" else ()
    elif text.startswith(COMPOUND):
        yield from assigned_by(text)
        for inner in statement.body:
            yield from defined_by(inner)
    elif not FROM_IMPORT.match(text) and not PLAIN_IMPORT.match(text):
        for targets in text.split(" = ")[:-1]:
            yield from assigned_by(f"{targets} = ")


@functools.cache
def defined_names(source: Path) -> frozenset[str]:
    """Return the names that the file defines or declares `extern`."""
    return frozenset(name for statement in statements(source) for name in defined_by(statement))


@functools.cache
def imports(source: Path) -> dict[str, tuple[str, str]]:
    """Map each imported or cimported name to (module, original name). The latter is empty for a module."""
    found = {}
    for statement in statements(source):
        if names := FROM_IMPORT.match(statement.text):
            items = filter(None, (item.split() for item in names[2].strip("()").split(",")))
            found |= {words[-1]: (names[1], words[0]) for words in items}
        elif module := PLAIN_IMPORT.match(statement.text):
            whole = module[1] if module[2] else module[1].partition(".")[0]
            found[module[2] or whole] = (whole, "")
    return found


def parameters_of(text: str) -> list[str]:
    inside = text.partition(")(" if FUNCTION_POINTER.match(text) else "(")[2].rpartition(")")[0]
    inside = re.sub(r" (not|or) None", "", inside)
    return [name for item in listed(inside) if " " in item.strip() or text.endswith(":") for name in declared_by(item)]


def local_names(block: Statement) -> Iterator[str]:
    """The parameters, variables, fields and methods within a top-level statement."""
    kind = TYPE.match(block.text)
    has_fields = block.text.startswith("cdef extern") or (kind is not None and kind[1] != "class")
    for statement in block.walk():
        text = statement.text
        if not has_fields and not text.startswith((*C_DECLARATION, "def ", "async def ")):
            yield from assigned_by(text)
        elif not TYPE.match(text):
            yield from declared_by(text) if statement is not block else ()
            yield from parameters_of(text) if "=" not in text.partition("(")[0] else ()


@functools.cache
def used_names(source: Path) -> frozenset[str]:
    """Return the global names and language keywords that the file uses."""
    found: set[str] = set()
    for block in statements(source):
        if not FROM_IMPORT.match(block.text) and not PLAIN_IMPORT.match(block.text):
            words = {word for statement in block.walk() for word in USED_WORD.findall(statement.text)}
            found |= words.difference(local_names(block))
    return frozenset(found)

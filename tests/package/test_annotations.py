"""Lazy imports and deferred annotations, which fail only when something evaluates them."""

import ast
import subprocess
import sys

import pytest
from tests.harness.tree import ROOT
from tests.harness.waiting import HANG_S

EVALUATE_ALL = """
import annotationlib, importlib, inspect, pkgutil, typing
import django.conf, tenure

django.conf.settings.configure()

UNRESOLVED = {"tenure.cli.standard_streams"}  # it uses `_typeshed`, which only type checkers have

def evaluate(value, module):
    if isinstance(value, typing.TypeAliasType):
        value.__value__
    elif inspect.isfunction(value) or inspect.isclass(value):
        if value.__module__ != module.__name__:
            return
        try:
            annotationlib.get_annotations(value)
        except NameError:
            if module.__name__ not in UNRESOLVED:
                raise
        for member in vars(value).values() if inspect.isclass(value) else ():
            evaluate(member.fget if isinstance(member, property) else getattr(member, "__func__", member), module)

for found in pkgutil.walk_packages(tenure.__path__, "tenure."):
    if not found.name.endswith("__main__") and not found.name.startswith("tenure._dev"):
        module = importlib.import_module(found.name)
        for name in list(vars(module)):
            try:
                evaluate(getattr(module, name), module)
            except Exception as error:
                print(f"{found.name}.{name}: {error!r}")
"""


def names_used_at_run_time(node):
    if isinstance(node, ast.Name):
        yield node.id
    elif not isinstance(node, ast.TypeAlias) and getattr(getattr(node, "test", None), "id", "") != "TYPE_CHECKING":
        for field, value in ast.iter_fields(node):
            if field not in ("annotation", "returns", "type_params"):
                for child in value if isinstance(value, list) else [value]:
                    yield from names_used_at_run_time(child) if isinstance(child, ast.AST) else ()


def imported_names(nodes, *, are_lazy):
    imports = (node for node in nodes if isinstance(node, ast.Import | ast.ImportFrom) and node.is_lazy == are_lazy)
    return {(alias.asname or alias.name).partition(".")[0] for node in imports for alias in node.names}


def lazy_names_used_at_run_time(source):
    tree = ast.parse(source)
    lazy = imported_names(tree.body, are_lazy=True) - imported_names(ast.walk(tree), are_lazy=False)
    return lazy.intersection(names_used_at_run_time(tree)) if lazy else set()


def test_only_annotations_use_lazy_imports():
    """An import at run time fails without a free descriptor, at exit, or after a deployment has replaced the files."""
    sources = {path: path.read_text() for path in ROOT.glob("src/tenure/**/*.py")}
    used = {path: lazy_names_used_at_run_time(text) for path, text in sources.items() if "\nlazy " in text}
    assert {path: names for path, names in used.items() if names} == {}


def test_check_tells_annotations_from_code():
    source = "lazy from a import B, C, D\ntype E = D\ndef f[T: D](b: B) -> list[B]: return C(b)"
    assert lazy_names_used_at_run_time(source) == {"C"}


@pytest.mark.system
def test_every_lazy_import_alias_and_annotation_can_be_evaluated():
    pytest.importorskip("django")
    done = subprocess.run(
        [sys.executable, "-c", EVALUATE_ALL], capture_output=True, text=True, timeout=4 * HANG_S, check=False
    )
    assert (done.stdout, done.returncode) == ("", 0), done.stdout + done.stderr

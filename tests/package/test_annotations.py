"""Lazy imports and deferred annotations fail only when something evaluates them, so this test evaluates them all."""

import subprocess
import sys

import pytest
from tests.harness.waiting import HANG_S

EVALUATE_ALL = """
import annotationlib, importlib, inspect, pkgutil, typing
import django.conf, tenure

django.conf.settings.configure()

# These classes exist only for type checkers.
UNRESOLVED = {"_StoreEngine", "ReadableBuffer", "WriteableBuffer"}

def evaluate(value, module):
    if isinstance(value, typing.TypeAliasType):
        value.__value__
    elif inspect.isfunction(value) or inspect.isclass(value):
        if value.__module__ != module.__name__:
            return
        try:
            annotationlib.get_annotations(value)
        except NameError as error:
            if error.name not in UNRESOLVED:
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


@pytest.mark.system
def test_every_lazy_import_alias_and_annotation_can_be_evaluated():
    pytest.importorskip("django")
    done = subprocess.run(
        [sys.executable, "-c", EVALUATE_ALL], capture_output=True, text=True, timeout=4 * HANG_S, check=False
    )
    assert (done.stdout, done.returncode) == ("", 0), done.stdout + done.stderr

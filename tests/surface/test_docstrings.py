"""Every public callable must have a docstring that documents exactly its parameters."""

import ast
import importlib
import inspect
import pydoc
import re
import subprocess
import sys
from functools import cached_property

import pytest
from tests.harness.tree import ROOT

import tenure
from tenure._api import codec_python
from tenure._docstrings import REFERENCE

# The modules in the API reference, and the private classes that public functions return.
PAGES = "".join(page.read_text() for page in sorted(ROOT.glob("docs/reference/*.md")))
MODULES = ["tenure", *re.findall(r"^::: (tenure\.(?!open|connect|feed_of|get_include)[a-z_.]*)$", PAGES, re.MULTILINE)]
RETURNED = [
    "tenure._api.cross_group.routed_transactions:RoutedTransaction",
    "tenure._memory.store:MemoryStore",
    "tenure._remote.connected:AsyncConnected",
    "tenure._remote.connected:Connected",
    "tenure._shared.store:SharedEngine",
    "tenure._shared.store:SharedStore",
    "tenure.django._cache_locks:CacheLock",
]
NOT_CALLS = {"tenure.django:store", "tenure._api.json_values:from_json"}  # accessing `django.store` opens a store
# Internal callables need a docstring, but need not document their parameters.
INTERNAL = re.compile(r"Earlier(Calls|Machine)\.|(AsyncKeyValue|CacheLock|GroupEngine|Server|Store)\.__init__")
STUBS = [
    "tenure._core.lease:Lease",
    "tenure._store.reads.json_reads:JsonReads",
    "tenure._store.reads.lease_reads:LeaseReads",
    "tenure._store.machine:KeyValueMachine",
]
OPTIONAL = {"asgiref", "django", "prometheus_client"}


def load(path):
    module, _, name = path.partition(":")
    try:
        found = importlib.import_module(module)
    except ModuleNotFoundError as error:
        if error.name.partition(".")[0] in OPTIONAL:
            pytest.skip(f"{error.name} is not installed: pip install {error.name}")
        raise
    return getattr(found, name) if name else found


def exports_of(path):
    found = load(path)
    if ":" in path:
        return [found]
    names = getattr(found, "__all__", None) or [
        name for name, one in vars(found).items() if name[0] != "_" and getattr(one, "__module__", None) == path
    ]
    exported = [getattr(found, name) for name in names if f"{path}:{name}" not in NOT_CALLS]
    return [inspect.unwrap(one) for one in exported if callable(one)]


def calls_of(exported):
    """Yield (name, object) for a function, or for a class and its public methods and properties."""
    yield exported.__qualname__, exported
    for owner in getattr(exported, "__mro__", ()):
        for name, member in vars(owner).items() if owner.__module__.startswith("tenure") else ():
            member = getattr(member, "__func__", member)
            is_call = inspect.isroutine(member) or isinstance(member, property | cached_property)
            is_special = name in {"__init__", "__call__"} and inspect.isfunction(member) and member.__doc__
            if is_call and (is_special or not name.startswith("_")):
                yield f"{owner.__name__}.{name}", member


def faults_of(name, call):
    text = inspect.cleandoc(call.__doc__ or "")
    if not text:
        return ["has no docstring"]
    if REFERENCE.search(text):
        return ["ends with a reference that `complete_docstrings` has not replaced"]
    if inspect.isclass(call) or not callable(call) or INTERNAL.match(name):
        return []
    parameters = set(inspect.signature(call).parameters) - {"self", "cls"}
    if section := re.search(r"^Args:\n((?: .*\n?)+)", text, re.MULTILINE):
        named = set(re.findall(r"^    \**(\w+):", section[1], re.MULTILINE))
    else:  # short docstrings mention parameters inline
        named = {one for one in parameters if f"`{one}`" in text}
    omitted = [f"omits `{one}`" for one in sorted(parameters - named)]
    return omitted + [f"has no parameter `{one}`" for one in sorted(named - parameters)]


@pytest.mark.parametrize("path", [*MODULES, *RETURNED])
def test_every_public_call_documents_exactly_its_parameters(path):
    calls = {name: call for exported in exports_of(path) for name, call in calls_of(exported)}
    assert [f"{name} {fault}" for name, call in calls.items() for fault in faults_of(name, call)] == []


@pytest.mark.parametrize(
    ("docstring", "faults"),
    [
        ("Read `key` within `timeout`.", []),
        (None, ["has no docstring"]),
        ("Read `key`.", ["omits `timeout`"]),
        ("Read.\n\nArgs:\n    key: a key.\n    limit: seconds.", ["omits `timeout`", "has no parameter `limit`"]),
    ],
)
def test_docstring_check_detects_each_kind_of_error(docstring, faults):
    def read(key, timeout): ...

    read.__doc__ = docstring
    assert faults_of("read", read) == faults


@pytest.mark.parametrize("path", STUBS)
def test_stub_docstrings_match_compiled_docstrings(path):
    """Editors and the docs use the stub, but `help()` uses the compiled class."""
    compiled = load(path)
    stub = ast.parse((ROOT / "src").joinpath(*path.partition(":")[0].split(".")).with_suffix(".pyi").read_text())
    (declared,) = [one for one in stub.body if getattr(one, "name", None) == compiled.__name__]
    methods = [one for one in declared.body if isinstance(one, ast.FunctionDef) and not one.name.startswith("_")]
    first_overloads = {one.name: (ast.get_docstring(one) or "").split() for one in reversed(methods)}
    assert first_overloads == {name: (getattr(compiled, name).__doc__ or "").split() for name in first_overloads}


def test_pure_python_docstrings_match_compiled_docstrings():
    for name in ("get", "exists", "ttl"):
        assert inspect.getdoc(getattr(codec_python.LeaseReads, name)) == inspect.getdoc(getattr(tenure.Store, name))
    assert inspect.getdoc(codec_python.JsonReads.get) == inspect.getdoc(
        load("tenure._store.reads.json_reads:JsonReads").get
    )


def test_store_method_docstrings_list_exceptions():
    with tenure.open("memory://") as store:
        for face in (store, store.aio, store.json, store.aio.json):
            assert "Timeout:" in inspect.getdoc(face.get)
            assert "OutcomeUnknown:" in inspect.getdoc(face.delete)
        assert "OutcomeUnknown:" in inspect.getdoc(store.cached(ttl=1, name="one")(lambda: 1).invalidate)


def test_aio_run_docstring_says_when_coroutine_functions_are_rejected():
    with tenure.open("memory://") as store:
        errors = inspect.getdoc(store.aio.run).partition("Raises:")[2]
    assert "tenure.connect" in errors
    assert "aio.run" not in errors


def test_shared_engine_methods_have_docstrings_and_signatures():
    engine = load("tenure._shared.store:SharedEngine")(None)
    text = pydoc.render_doc(engine.add_voter, renderer=pydoc.plaintext)
    assert "add_voter(" in text
    assert "AlreadyMember:" in text
    assert list(inspect.signature(engine.add_voter).parameters) == ["id", "address", "timeout"]


def test_the_store_works_without_docstrings():
    program = "import tenure; print(tenure.open('memory://').aio.get.__doc__)"
    ran = subprocess.run([sys.executable, "-OO", "-c", program], capture_output=True, text=True, check=False)
    assert ran.stdout == "None\n", ran.stderr

"""Locks, schedules and caches with functions that Cython has compiled, which hide their frames and closures."""

import asyncio
import contextlib
import functools
import importlib.util
import os
import subprocess
import sys
import sysconfig

import pytest
from tests.harness.skips import installed
from tests.harness.timing import STABLE

import tenure
from tenure._api import deferred_bodies
from tenure._services.schedules.jobs import adapt_job_function
from tenure.errors import InvalidArgument

pytestmark = pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")

MODULE = """
async def coroutine():
    return 1

def generator():
    yield 1
    yield 2

async def stream():
    yield 1

def prepare():
    return coroutine()

def price_in(currency):
    def price(article):
        return currency
    return price

class Cart:
    def total(self, currency):
        self.calls.append(currency)
        return len(self.calls)
"""


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    """`MODULE`, compiled."""
    pytest.importorskip("Cython")
    folder = tmp_path_factory.mktemp("compiled")
    (folder / "compiled_shop.py").write_text(MODULE)
    variables = {name: value for name, value in os.environ.items() if name != "LD_PRELOAD"}  # no sanitizer
    for command in (
        [sys.executable, "-m", "cython", "-3", "-X", "freethreading_compatible=True", "compiled_shop.py"],
        [
            installed("gcc"),
            "-shared",
            "-fPIC",
            f"-I{sysconfig.get_path('include')}",
            "compiled_shop.c",
            "-o",
            "shop.so",
        ],
    ):
        subprocess.run(command, cwd=folder, env=variables, check=True)
    spec = importlib.util.spec_from_file_location("compiled_shop", folder / "shop.so")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


@pytest.fixture(scope="module")
def member(tmp_path_factory):
    with tenure.open(tmp_path_factory.mktemp("data"), config=STABLE) as opened:
        yield opened


@pytest.fixture(params=["lock", "semaphore"])
def guard(request, member):
    return member.lock("guard") if request.param == "lock" else member.semaphore("guard", 1)


@pytest.fixture(autouse=True)
def warns_again():
    deferred_bodies.warn_about_generator.cache_clear()


def wrapped(function, convert=lambda result: result):
    return functools.wraps(function)(lambda: convert(function()))


@pytest.mark.parametrize(
    "decorate",
    [
        lambda shop: wrapped(shop.coroutine),
        lambda shop: wrapped(shop.coroutine, lambda call: asyncio.wait_for(call, 5)),
        lambda shop: contextlib.contextmanager(shop.generator),
        lambda shop: contextlib.asynccontextmanager(shop.stream),
    ],
    ids=["coroutine", "time limit", "manager", "async manager"],
)
def test_body_that_would_run_after_the_release_is_refused(shop, guard, decorate):
    with pytest.raises(InvalidArgument, match="function"):
        guard(decorate(shop))()


@pytest.mark.parametrize("name", ["generator", "stream"])
def test_generator_that_may_not_have_started_causes_one_warning(shop, guard, name, caplog):
    locked = guard(wrapped(getattr(shop, name)))
    locked()
    locked()
    assert caplog.text.count(f"{name} has returned a generator") == 1


def test_job_that_returns_its_generator_causes_a_warning(shop, caplog):
    adapt_job_function(wrapped(shop.generator))(None)
    assert "the job generator has returned a generator" in caplog.text


def test_body_that_has_run_is_accepted(shop, guard, caplog):
    assert guard(wrapped(shop.coroutine, asyncio.run))() == 1
    assert guard(wrapped(shop.generator, list))() == [1, 2]
    assert asyncio.run(guard(shop.prepare)()) == 1
    assert "has returned a generator" not in caplog.text


def test_cached_needs_a_name_since_two_closures_look_alike(shop, member):
    with pytest.raises(InvalidArgument, match="compiled function"):
        member.cached(ttl=60)(shop.price_in("EUR"))
    assert member.cached(ttl=60, name="price")(shop.price_in("EUR"))("tea") == "EUR"


def test_cached_method_is_invalidated_through_its_instance(shop, member):
    class Cart(int):
        calls = []  # noqa: RUF012
        total = member.cached(ttl=600, name="total")(shop.Cart.total)

    cart = Cart(1)
    assert [cart.total("EUR"), cart.total("EUR")] == [1, 1]
    cart.total.invalidate("EUR")
    assert cart.total("EUR") == 2

"""Locks, semaphores and schedules refuse a wrapped function whose body would not run during the call."""

import asyncio
import contextlib
import functools
import types
from datetime import timedelta

import pytest
from tests.harness.timing import STABLE
from tests.harness.waiting import wait_until

import tenure
from tenure._services.schedules import runner as schedule_runner
from tenure.errors import InvalidArgument

RARELY = timedelta(days=20_000)


@pytest.fixture(scope="module")
def member(tmp_path_factory):
    with tenure.open(tmp_path_factory.mktemp("data"), config=STABLE) as opened:
        yield opened


@pytest.fixture(params=["lock", "semaphore"])
def guard(request, member):
    """Returns a lock or a semaphore of the given API, and afterwards checks that it is free."""

    def make(api):
        return api.lock("guard", timeout=0) if request.param == "lock" else api.semaphore("guard", 1, timeout=0)

    yield make
    with make(member):
        pass


def logged(function):
    @functools.wraps(function)
    def wrapper(*args, **kwargs):
        return function(*args, **kwargs)

    return wrapper


def converted(convert, function):
    """Decorate `function` so that its result is passed through `convert`."""
    return functools.wraps(function)(lambda: convert(function()))


def awaited(function):
    """Decorate `function` with a coroutine function that returns its result as it is."""

    @functools.wraps(function)
    async def wrapper():
        return function()

    return wrapper


def awaited_later(function):
    @functools.wraps(function)
    def wrapper():
        async def call():
            return await function()

        return call()

    return wrapper


class Logged:
    def __init__(self, function):
        functools.update_wrapper(self, function)

    def __call__(self):
        return self.__wrapped__()


async def coroutine():
    return 1


def generator():
    yield 1
    yield 2


async def async_generator():
    yield 1
    yield 2


class CoroutineObject:
    async def __call__(self):
        pass

    @logged
    async def method(self):
        pass


class GeneratorObject:
    @logged
    def __call__(self):
        yield


GENERATORS = {
    "generator": logged(generator),
    "twice": logged(logged(generator)),
    "decorator object": Logged(generator),
    "callable object": GeneratorObject(),
    "partial": functools.partial(logged(generator)),
    "generator expression": converted(lambda numbers: (number for number in numbers), generator),
    "async generator": logged(async_generator),
    "context manager": contextlib.contextmanager(generator),
    "async context manager": logged(contextlib.asynccontextmanager(async_generator)),
}
COROUTINES = {
    "coroutine": logged(coroutine),
    "middle layer": logged(awaited(int)),
    "inner coroutine": awaited_later(coroutine),
    "callable object": CoroutineObject(),
    "method": CoroutineObject().method,
}


@pytest.mark.parametrize("name", COROUTINES)
def test_blocking_guard_refuses_a_wrapped_coroutine_function(member, guard, name):
    with pytest.raises(InvalidArgument, match=r"is a coroutine function.*decorate it with `store\.aio\."):
        guard(member)(COROUTINES[name])()


@pytest.mark.parametrize("name", GENERATORS)
def test_guard_refuses_a_wrapped_generator_function(member, guard, name):
    with pytest.raises(InvalidArgument, match="use `with` inside it"):
        guard(member)(GENERATORS[name])()
    with pytest.raises(InvalidArgument, match="use `with` inside it"):
        asyncio.run(guard(member.aio)(GENERATORS[name])())


@pytest.mark.parametrize(("function", "remedy"), [(async_generator, "inside it"), (coroutine, "decorators await it")])
def test_awaited_guard_refuses_a_body_that_an_async_decorator_leaves_unstarted(member, guard, function, remedy):
    with pytest.raises(InvalidArgument, match=remedy):
        asyncio.run(guard(member.aio)(awaited(function))())


def test_guard_refuses_a_bare_function_when_it_is_decorated(member, guard):
    for api, function in (member, coroutine), (member, generator), (member.aio, async_generator):
        with pytest.raises(InvalidArgument):
            guard(api)(function)


def test_plain_function_may_return_a_coroutine_a_generator_or_a_file(member, guard, tmp_path):
    assert asyncio.run(guard(member)(logged(lambda: coroutine()))()) == 1  # noqa: PLW0108
    assert list(guard(member)(logged(lambda: generator()))()) == [1, 2]  # noqa: PLW0108
    with guard(member)((tmp_path / "file").open)("w") as file:
        assert file.write("text") == 4


def test_function_may_return_a_call_of_another_function_with_the_same_decorator(member, guard):
    def traced(function):
        @functools.wraps(function)
        async def wrapper():
            return await function()

        return wrapper

    @guard(member.aio)
    @traced
    async def prepare():
        return traced(coroutine)()

    assert asyncio.run(asyncio.run(prepare())) == 1


def test_decorator_that_runs_the_body_is_accepted(member, guard):
    def primed(numbers):
        next(numbers)
        return numbers

    assert guard(member)(converted(asyncio.run, coroutine))() == 1
    assert guard(member)(converted(list, generator))() == [1, 2]
    assert list(guard(member)(converted(primed, generator))()) == [2]
    assert list(guard(member)(converted(lambda numbers: (n for n in list(numbers)), generator))()) == [1, 2]


def test_awaited_guard_accepts_wrapped_awaitables_and_started_generators(member, guard):
    @types.coroutine
    def legacy():
        yield
        return 1

    async def primed(numbers):
        await anext(numbers)
        return numbers

    async def main():
        assert await guard(member.aio)(logged(coroutine))() == 1
        assert await guard(member.aio)(logged(legacy))() == 1
        assert [number async for number in await guard(member.aio)(converted(primed, async_generator))()] == [2]

    asyncio.run(main())


def test_lazy_result_is_not_evaluated(member, guard):
    class Lazy:
        def __getattribute__(self, name):
            raise AssertionError(name)

    lazy = Lazy()
    assert guard(member)(lambda: lazy)() is lazy


def last_run_of(function, tmp_path, monkeypatch):
    monkeypatch.setattr(schedule_runner, "SETTLING_S", 0)
    with tenure.open(tmp_path, config=STABLE) as store:
        schedule = store.every(RARELY, name="job")(function)
        schedule.run_now()
        return wait_until(lambda: (last := schedule.last_run()) and last.state in ("done", "failed") and last)


@pytest.mark.parametrize("function", [*GENERATORS.values(), awaited(async_generator)], ids=[*GENERATORS, "awaited"])
def test_run_of_a_wrapped_generator_function_fails(function, tmp_path, monkeypatch):
    last = last_run_of(function, tmp_path, monkeypatch)
    assert last.state == "failed"
    assert "cannot schedule a generator function" in last.error


@pytest.mark.parametrize("function", [converted(list, generator), logged(coroutine), lambda: (n for n in "ab")])
def test_run_succeeds_if_the_body_has_run(function, tmp_path, monkeypatch):
    assert last_run_of(function, tmp_path, monkeypatch).state == "done"

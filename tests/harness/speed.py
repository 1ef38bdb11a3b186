"""Performance assertions on time, throughput and memory. Only `make bench` enforces them, on an idle machine.

A test with such bounds must have one of two marks:

- `speed`: the test also checks correctness, so the system or long tier runs it with the bounds ignored.
- `figures`: the test only measures performance, so only `make bench` runs it.

`--speed` runs the tests with these marks, and checks their bounds.

This is a pytest plugin; `conftest.py` registers it.
"""

lazy from collections.abc import Iterator

import pytest

_bounds: list[tuple[bool, str]] = []  # (passed, failure message) for the current test


def fast_enough(condition: object, otherwise: str) -> None:
    """Record a performance check. Failure is deferred so that it cannot hide a wrong result."""
    _bounds.append((bool(condition), otherwise))


def took_less(took_s: float, limit_s: float) -> None:
    """Record a check that `took_s` is below `limit_s`."""
    fast_enough(took_s < limit_s, f"it took {took_s:.4g} s, and the limit is {limit_s:g} s")


def has_bounds(item: pytest.Item) -> bool:
    return any(item.get_closest_marker(name) for name in ("speed", "figures"))


def add_option(parser: pytest.Parser) -> None:
    parser.addoption("--speed", action="store_true", help="run the tests that bound time, rate or memory; judge them")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    def is_wanted(item: pytest.Item) -> bool:
        return has_bounds(item) if config.getoption("--speed") else not item.get_closest_marker("figures")

    config.hook.pytest_deselected(items=[item for item in items if not is_wanted(item)])
    items[:] = filter(is_wanted, items)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Iterator[None]:
    _bounds.clear()
    result = yield
    if _bounds and not has_bounds(item):
        pytest.fail("this test states a bound, so it needs the mark `speed`: `make bench` would miss it", pytrace=False)
    missed = [otherwise for holds, otherwise in _bounds if not holds]
    if missed and item.config.getoption("--speed"):
        pytest.fail(f"too slow: {'; '.join(missed)}", pytrace=False)
    return result

"""Runs one test with the blocking form of a call, and again with its awaited form."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from collections.abc import Callable


def blocking(target: Any) -> Any:
    return target


class Awaited:
    """Offers the calls of `target.aio` as blocking calls. Each runs in a new event loop."""

    def __init__(self, target: Any) -> None:
        self._aio = target.aio

    def __getattr__(self, name: str) -> Callable[..., Any]:
        async def call(*arguments: Any, **options: Any) -> Any:
            return await getattr(self._aio, name)(*arguments, **options)

        return lambda *arguments, **options: asyncio.run(call(*arguments, **options))


# The test takes the argument `form`, and writes `form(engine).propose(b"a")`.
both_forms = pytest.mark.parametrize("form", [blocking, Awaited], ids=["blocking", "awaited"])

"""Parametrizes a test over the blocking and asyncio APIs."""

import asyncio
from typing import Any
lazy from collections.abc import Callable

import pytest


def blocking(target: Any) -> Any:
    return target


class Awaited:
    """Wraps the methods of `target.aio` as blocking calls, each in a new event loop."""

    def __init__(self, target: Any) -> None:
        self._aio = target.aio

    def __getattr__(self, name: str) -> Callable[..., Any]:
        async def call(*arguments: Any, **options: Any) -> Any:
            return await getattr(self._aio, name)(*arguments, **options)

        return lambda *arguments, **options: asyncio.run(call(*arguments, **options))


# Usage: accept a `form` argument and call `form(engine).propose(b"a")`.
both_forms = pytest.mark.parametrize("form", [blocking, Awaited], ids=["blocking", "awaited"])

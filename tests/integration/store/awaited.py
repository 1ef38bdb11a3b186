"""`Awaited`: makes `store.aio` look like the blocking store, so that one test serves both."""

import inspect

from tenure import AsyncRecords


class Awaited:
    """Runs returned coroutines, async iterators and async context managers to completion on `loop`."""

    def __init__(self, target, loop):
        self._target, self._loop = target, loop

    def _finished(self, result):
        if inspect.isawaitable(result):
            return self._loop.run_until_complete(result)
        if hasattr(result, "__anext__") or hasattr(result, "__aenter__") or isinstance(result, AsyncRecords):
            return Awaited(result, self._loop)
        return result

    def __getattr__(self, name):
        found = getattr(self._target, name)
        if name == "json":
            return Awaited(found, self._loop)
        return (lambda *given, **named: self._finished(found(*given, **named))) if callable(found) else found

    def __iter__(self):
        return self

    def __next__(self):
        try:
            return self._finished(anext(self._target))
        except StopAsyncIteration:
            raise StopIteration from None

    def __enter__(self):
        return self._finished(self._target.__aenter__())

    def __exit__(self, *exc_info):
        return self._finished(self._target.__aexit__(*exc_info))

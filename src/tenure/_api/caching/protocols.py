"""The types of cached functions: `Cached` and `AsyncCached` for users, and those that type checkers infer.

An overload of the decorator for coroutine functions would also match a function that returns `Any` or a type variable.
So the decorator always gives an `Inferred`, which keeps the function's result type and satisfies one of the public
protocols. Only its invalidations depend on whether that type is a coroutine.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Concatenate, Never, ParamSpec, Protocol, TypeVar, overload

from tenure._docstrings import complete_docstrings

if TYPE_CHECKING:
    from collections.abc import Coroutine

__all__ = ["AsyncCached", "Cached", "Inferred", "InferredMethod", "TakesSelf"]

P = ParamSpec("P")
R_co = TypeVar("R_co", covariant=True)
S_contra = TypeVar("S_contra", contravariant=True)


class Cached(Protocol[P, R_co]):
    """A function whose results are cached in the store. The decorator `store.cached(...)` returns it."""

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R_co:
        """Return the stored result of a call, or compute and store it. The function's exceptions reach the caller.

        Args:
            *args: the positional arguments of the call.
            **kwargs: its keyword arguments.

        Raises:
            InvalidArgument: an argument's type cannot be part of a cache key, or the result is not JSON.
        """

    def invalidate(self, *args: P.args, **kwargs: P.kwargs) -> None:
        """Delete the stored result of a call. No later call gets a result whose computation began before.

        Args:
            *args: the positional arguments of the call.
            **kwargs: its keyword arguments.

        Raises:
            Timeout, OutcomeUnknown: the store has not answered, so the result may still be there.
        """

    def invalidate_all(self) -> None:
        """Delete all stored results of the function. No later call gets a result whose computation began before.

        Raises:
            Timeout, OutcomeUnknown: the store has not answered, so some results may still be there.
        """


class AsyncCached(Protocol[P, R_co]):
    """A coroutine function whose results are cached in the store. The decorator `store.cached(...)` returns it."""

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, R_co]:
        """Return the stored result of a call, or compute and store it. The function's exceptions reach the caller.

        See `Cached.__call__`.
        """

    async def invalidate(self, *args: P.args, **kwargs: P.kwargs) -> None:
        """Delete the stored result of a call. No later call gets a result whose computation began before.

        See `Cached.invalidate`.
        """

    async def invalidate_all(self) -> None:
        """Delete all stored results of the function. No later call gets a result whose computation began before.

        See `Cached.invalidate_all`.
        """


complete_docstrings(AsyncCached, Cached)


class Inferred(Protocol[P, R_co]):
    """A cached function that returns `R_co`. The overloads for `Never` are those that a result of `Any` matches."""

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R_co:
        """Return the stored result of a call, or compute and store it."""

    @overload
    def invalidate(self: Inferred[..., Never], *args: P.args, **kwargs: P.kwargs) -> None: ...  # type: ignore[overload-overlap]
    @overload
    async def invalidate(self: Inferred[..., Coroutine[Any, Any, Any]], *args: P.args, **kwargs: P.kwargs) -> None: ...  # type: ignore[overload-overlap]
    @overload
    def invalidate(self, *args: P.args, **kwargs: P.kwargs) -> None: ...

    @overload
    def invalidate_all(self: Inferred[..., Never]) -> None: ...  # type: ignore[overload-overlap]
    @overload
    async def invalidate_all(self: Inferred[..., Coroutine[Any, Any, Any]]) -> None: ...  # type: ignore[overload-overlap]
    @overload
    def invalidate_all(self) -> None: ...


class TakesSelf(Protocol[S_contra, P, R_co]):
    """A function whose first parameter is named `self`. Without that name, mypy would bind static methods too."""

    def __call__(function, /, self: S_contra, *args: P.args, **kwargs: P.kwargs) -> R_co: ...  # noqa: N805


class InferredMethod(Inferred[Concatenate[S_contra, P], R_co], Protocol[S_contra, P, R_co]):
    """A cached method of the class `S_contra`."""

    @overload
    def __get__(self, instance: None, owner: type | None = None, /) -> Inferred[Concatenate[S_contra, P], R_co]: ...
    @overload
    def __get__(self, instance: S_contra, owner: type | None = None, /) -> Inferred[P, R_co]: ...

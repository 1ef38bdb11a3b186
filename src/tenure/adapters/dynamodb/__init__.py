"""Serves the DynamoDB API from a tenure store, so that DynamoDB applications run unmodified.

    server = serve(store, "127.0.0.1:8000")
    boto3.resource("dynamodb", endpoint_url=server.url)

A request passes through `http` or `asgi` (parsing), `front` (signature) and `service` (dispatch). The operation first
validates everything that does not need the store (`shapes`, `clauses`, `expressions`). Then it does its work in one
transaction (`items`, `queries`, `transactions`, `tables`). This package needs the extra `dynamodb`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from tenure.adapters.dynamodb.asgi import Application
    from tenure.adapters.dynamodb.server import Server, serve

__all__ = ["Application", "Server", "serve"]


def __getattr__(name: str) -> Any:
    """Import the names that need the extra lazily, on first use."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    try:
        from tenure.adapters.dynamodb import asgi, server
    except ModuleNotFoundError as error:
        if error.name in {"httptools", "msgspec"}:
            remedy = "DynamoDB clients need the extra `dynamodb`: pip install httptools msgspec uvloop"
            raise ModuleNotFoundError(f"{error}; {remedy}", name=error.name) from error
        raise
    return asgi.Application if name == "Application" else getattr(server, name)

"""Serves the DynamoDB API from a tenure store, so that DynamoDB applications run unmodified.

    server = serve(store, "127.0.0.1:8000")
    boto3.resource("dynamodb", endpoint_url=server.url)

A request is parsed by the `http` or `asgi` module, authenticated by `front`, and dispatched by `service`. Each
operation first validates what it can without reading the store (see `shapes`, `clauses` and `expressions`), and then
runs in one transaction (see `items`, `queries`, `transactions` and `tables`).

This package requires the `dynamodb` extra.
"""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from tenure.adapters.dynamodb.asgi import Application
    from tenure.adapters.dynamodb.server import Server, serve

__all__ = ["Application", "Server", "serve"]


def __getattr__(name: str) -> Any:
    """Import the public names on first use, because they require optional dependencies."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    try:
        from tenure.adapters.dynamodb import asgi, server
    except ModuleNotFoundError as error:
        if error.name in {"httptools", "msgspec"}:
            remedy = "serving the DynamoDB API requires the extra `dynamodb`: pip install httptools msgspec uvloop"
            raise ModuleNotFoundError(f"{error}; {remedy}", name=error.name) from error
        raise
    return asgi.Application if name == "Application" else getattr(server, name)

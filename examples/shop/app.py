"""A shop that keeps its state in tenure. `TENURE_URL` selects a directory, a cluster or PostgreSQL."""

import math
import os
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Annotated

from fastapi import Depends, FastAPI, HTTPException, Query, Request
from fastapi.responses import JSONResponse

import tenure


@dataclass(frozen=True)
class Flags:
    """Feature flags, kept in sync with the `flags/NAME` keys."""

    is_open: bool = True
    orders_per_minute: int = 10


store = tenure.open(os.environ.get("TENURE_URL", Path(__file__).parent / "data"), shared=True)
flags = store.settings("flags/", Flags)
app = FastAPI(title="Shop")


@app.exception_handler(tenure.errors.Timeout)
async def unavailable(request: Request, error: Exception) -> JSONResponse:
    """Reply with 503. A `Timeout` means that nothing changed, so the client can retry."""
    return JSONResponse({"detail": "try again"}, 503, {"Retry-After": "1"})


async def limited(request: Request) -> None:
    """Enforce a per-client rate limit across all instances."""
    client = request.client.host if request.client else "unknown"
    decision = await store.aio.limit(f"orders/{client}", flags.orders_per_minute, per=60)
    if not decision:
        raise HTTPException(429, "too many orders", {"Retry-After": str(math.ceil(decision.retry_after))})


@app.get("/ready")
async def ready() -> JSONResponse:
    """Readiness check for the load balancer."""
    is_ready = await store.aio.is_ready()
    return JSONResponse(is_ready, 200 if is_ready else 503)


@app.get("/stock/{item}")
async def stock(item: str) -> int:
    """Return the number of items in stock."""
    return int(await store.aio.get(f"stock/{item}", b"0"))


@app.post("/stock/{item}")
async def restock(item: str, count: Annotated[int, Query(gt=0, le=1_000_000)]) -> int:
    """Add to the stock."""
    return await store.aio.increment(f"stock/{item}", count)


@app.post("/coupons/{code}", status_code=204)
async def issue_coupon(code: str) -> None:
    """Issue a single-use coupon that expires after a day."""
    await store.aio.set(f"coupons/{code}", b"", ex=timedelta(days=1))


@app.post("/orders/{item}", dependencies=[Depends(limited)])
async def order(item: str, coupon: str | None = None) -> int:
    """Order one item and return the order number. The stock, coupon and counter are updated atomically."""
    if not flags.is_open:
        raise HTTPException(503, "the shop is closed")

    def place(transaction: tenure.Transaction) -> int:
        left = int(transaction.get(f"stock/{item}") or 0)
        if left == 0:
            raise HTTPException(409, "sold out")
        if coupon is not None:
            if transaction.get(f"coupons/{coupon}") is None:
                raise HTTPException(410, "the coupon is used or has expired")
            transaction.delete(f"coupons/{coupon}")
        number = int(transaction.get("orders") or 0) + 1
        transaction.set(f"stock/{item}", b"%d" % (left - 1))
        transaction.set("orders", b"%d" % number)
        return number

    return await store.aio.run(place)


@store.every("03:00", name="report")
def report(run: tenure.Run) -> None:
    """Write the nightly report. Runs in only one process across all instances."""
    store.json[f"reports/{run.due:%Y-%m-%d}"] = {"orders": int(store.get("orders", b"0"))}

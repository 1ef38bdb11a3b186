"""A semaphore and lock workload with revocations, and its checker.

Holders log a timestamp each time they confirm ownership, so a kill loses no records. Since `lost` is never cleared,
ownership was continuous between the first and last timestamp.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import random
import time
from collections import defaultdict

from tenure.errors import NotLeader, TenureError

TTL_S = 1.5
SIZES = {"semaphore": 2, "lock": 1, "crowded semaphore": 5}
PAUSE_S = 0.2


def use_permits(store, folder, name, is_over, revoked_share=0.15):
    """Repeatedly acquire the semaphore or the lock. Sometimes self-revoke, and hold on until `lost` is set."""
    chance = random.Random(name)
    objects = {
        "semaphore": store.semaphore("revocable", SIZES["semaphore"], ttl=TTL_S, timeout=2),
        "lock": store.lock("revocable", ttl=TTL_S, timeout=0.3),
    }
    with (folder / f"{name}.permits").open("ab", buffering=0) as diary:

        def note(event, kind, token, at_ns):
            diary.write(json.dumps([event, kind, token, at_ns, name]).encode() + b"\n")

        def revoke(kind, token):
            with contextlib.suppress(TenureError):
                if objects[kind].revoke(token, timeout=TTL_S):
                    note("revoked", kind, token, time.monotonic_ns())

        while not is_over():
            kind = chance.choice(("semaphore", "semaphore", "semaphore", "lock"))
            with contextlib.suppress(TenureError), objects[kind] as held:
                if hangs := chance.random() < revoked_share:
                    revoke(kind, held.token)
                until = time.monotonic() + (2 * TTL_S if hangs else chance.choice((0.02, 0.1, 0.5)))
                while (at_ns := time.monotonic_ns()) < until * 1e9 and not held.lost.is_set():
                    note("held", kind, held.token, at_ns)
                    time.sleep(0.02)
            if chance.random() < revoked_share / 3:
                with contextlib.suppress(TenureError):
                    for owner in objects["semaphore"].owners(timeout=TTL_S)[:1]:
                        revoke("semaphore", owner.token)
            time.sleep(PAUSE_S)


async def use_in_bursts(store, folder, name, is_over, is_former):
    """Run bursts of tasks that contend for a semaphore. Some time out, and some are cancelled.

    Only an older release may raise `NotLeader`: 39ca597c does so during a leader change.
    """
    chance, kind = random.Random(name), "crowded semaphore"

    async def hold(diary, timeout_s, cancel_s):
        try:
            async with asyncio.timeout(cancel_s):
                async with store.aio.semaphore("crowded", SIZES[kind], ttl=TTL_S, timeout=timeout_s) as held:
                    for _ in range(2):
                        at_ns = time.monotonic_ns()
                        if not held.lost.is_set():
                            diary.write(json.dumps(["held", kind, held.token, at_ns, name]).encode() + b"\n")
                        await asyncio.sleep(0.01)
        except NotLeader:
            if not is_former:
                raise
        except TenureError, TimeoutError:
            pass

    with (folder / f"{name}.permits").open("ab", buffering=0) as diary:
        while not is_over():
            limits = [
                chance.choice([(0, 5), (0.05, 5), (3, 0.05), (3, 5), (3, 5)]) for _ in range(chance.randint(1, 40))
            ]
            await asyncio.gather(*(hold(diary, *one) for one in limits))
            await asyncio.sleep(chance.uniform(0, PAUSE_S))


def check_permits(folder, counts, restores=()):
    """Return any violations, and update `counts`. Revocations may be rolled back during `restores`."""
    instants, revoked = defaultdict(list), {}
    for diary in folder.glob("*.permits"):
        for event, kind, token, at_ns, name in map(json.loads, diary.read_bytes().split(b"\n")[:-1]):
            if event == "held":
                instants[kind, token, name].append(at_ns)
            else:
                revoked[token] = min(at_ns, revoked.get(token, at_ns))
    counts["permits"] = sum(kind != "lock" for kind, _, _ in instants)
    counts["revocations"] = len(revoked)
    complaints = ["two holders had the same token"] * (len({token for _, token, _ in instants}) < len(instants))
    inside, highest = {kind: set() for kind in SIZES}, 0
    ends = ((at_ns, is_end, one) for one, at in instants.items() for is_end, at_ns in enumerate((min(at), max(at))))
    for at_ns, is_end, (kind, token, name) in sorted(ends):
        if not is_end:
            inside[kind].add((token, name))
            if len(inside[kind]) > SIZES[kind]:
                complaints.append(f"the {kind} had a holder too many at {at_ns}: {sorted(inside[kind])}")
            if kind == "lock" and not restores:
                complaints += [f"the lock's token fell from {highest} to {token}"] * (token < highest)
                highest = max(highest, token)
            continue
        inside[kind].remove((token, name))
        since_ns = revoked.get(token, at_ns)
        if at_ns > since_ns + TTL_S * 1e9 and not any(began < at_ns and since_ns < ended for began, ended in restores):
            complaints.append(f"{name} still had the {kind} a TTL after its token {token} was revoked")
    return complaints

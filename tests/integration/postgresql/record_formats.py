"""Dumps a sample store. Run `python -m tests.integration.postgresql.record_formats NAME` for each release."""

import contextlib
import re
import sys
from pathlib import Path

from tests.harness.postgresql_server import Server
from tests.integration.postgresql.sites import Site, await_lease

from tenure._postgresql import maintenance

RECORDED = Path(__file__).with_name("recorded")
CENTURY_S = 100 * 365 * 86400


def main(name):
    """Write a snapshot, with every kind of record before and after it."""
    with contextlib.ExitStack() as stack:
        site = Site(stack.enter_context(Server()), stack)
        site.name, site.schema = "recorded", "tenure_recorded"
        store = site.open(read_mostly=["flags/", "prices/"])
        store.set_many({"flags/colour": b"green", "prices/tea": b"3", "bytes": bytes(range(256))})
        store.set("lasting", b"", ex=CENTURY_S)
        await_lease(store, "flags/colour")
        maintenance.Maintenance.attempt_for, attempt_for = lambda *_: True, maintenance.Maintenance.attempt_for
        store.increment("count")
        maintenance.Maintenance.attempt_for = attempt_for
        while site.count("snapshots") < 2:
            store.get("count")
        site.server.crash()
        site.server.start()
        await_lease(store, "prices/tea")
        store["prices/tea"] = b"4"
        store["token"] = b"%d" % store.lock("door", ttl=CENTURY_S).acquire().token
        store.increment("count")
        site.server.tool(
            "pg_dump", "-n", site.schema, "--no-owner", "--inserts", "-f", dump := site.server.folder / "dump"
        )
        lines = [
            line
            for line in dump.read_text().splitlines()
            if line and not re.match(r"--( Name| Data| Dumped| Post|$)|\\(un)?restrict", line)
        ]
        (RECORDED / f"{name}.sql").write_text("\n".join(lines) + "\n")


if __name__ == "__main__":
    main(sys.argv[1])

"""`tenure demo --url`: runs three processes on a temporary PostgreSQL store, then drops the store."""

import contextlib
import dataclasses
import json
import queue
import secrets
import subprocess
import sys
import threading
import time
from typing import Any

import click

from tenure._postgresql.errors import ServerError
from tenure._postgresql.store import PostgresStore, checked_options
from tenure._postgresql.tables import Tables
from tenure._process.background import background
from tenure.errors import TenureError
lazy from tenure._postgresql.address import Address
lazy from tenure.engine._network.urls import PostgresqlUrl

__all__ = ["run"]

COLOURS = ("green", "blue", "red")
FLAG_CHANGE_INTERVAL_S = 5.0  # interval between flag changes
FAIL_AFTER_S = 4.0
TIMEOUT_S = 30.0
ROW_FORMAT = "{:>4}  {:<8}  {:<7}  {:<6}  {:>10}  {:>9}  {:>9}"


class Instance:
    """A subprocess that runs `instance.py`. The URL is passed on standard input because it may contain a password."""

    def __init__(self, number: int, url: PostgresqlUrl, rate: float) -> None:
        self.number = number
        self.report: dict[str, Any] = {}
        command = [sys.executable, "-P", "-m", "tenure.cli.demo.instance"]
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True
        )
        self._lines: queue.SimpleQueue[str] = queue.SimpleQueue()
        threading.Thread(target=self._read, daemon=True).start()
        print(json.dumps([url.database, url.name, rate]), file=self.process.stdin, flush=True)

    def _read(self) -> None:
        for line in self.process.stdout or ():
            self._lines.put(line)
        self._lines.put("")

    def ask(self, order: str) -> None:
        """Send a command to the process and store its reply in `report`."""
        with contextlib.suppress(OSError, queue.Empty):
            print(order, file=self.process.stdin, flush=True)
            if line := self._lines.get(timeout=TIMEOUT_S):
                self.report = json.loads(line)
                return
        raise TenureError(f"instance {self.number} has stopped responding: see its error above")

    def kill(self) -> None:
        """Kill the process."""
        with contextlib.suppress(OSError), self.process:
            self.process.kill()


def run(url: PostgresqlUrl, seconds: float | None, rate: float, *, kills_chief: bool) -> None:
    """Run the demo for `seconds` or until interrupted. Raises `TenureError` on failure."""
    url = dataclasses.replace(url, name=f"demo_{secrets.token_hex(4)}", read_mostly=())
    terms = checked_options(url)
    with contextlib.ExitStack() as stack:
        store = PostgresStore(terms, TIMEOUT_S)
        stack.callback(store.close)
        store.set("flags/colour", COLOURS[0].encode(), timeout=5)
        stack.callback(lambda: background().run(lambda: drop_store(terms.address)))
        stack.callback(store.close)
        click.echo(f"Three instances use {terms.address}.")
        click.echo(
            "Each reads a flag, increments a counter, and competes for a role.\n"
            "Ctrl-C ends the demo and drops the store.\n"
        )
        instances = [Instance(number, url, rate / 12) for number in (1, 2, 3)]
        for instance in instances:
            stack.callback(instance.kill)
        with contextlib.suppress(KeyboardInterrupt):
            show(store, instances, seconds, kills_chief=kills_chief)
        for instance in instances:
            instance.ask("stop")
        counted, stored = (
            sum(instance.report["counted"] for instance in instances),
            sum(int(store.get(f"count/{instance.process.pid}", b"0")) for instance in instances),
        )
        if counted != stored:
            raise TenureError(f"the instances made {counted} increments, but the store recorded {stored}")
        click.echo(f"\nThe running instances made {counted:,} increments, and the store recorded each exactly once.")


def show(store: PostgresStore, instances: list[Instance], seconds: float | None, *, kills_chief: bool) -> None:
    for instance in instances:
        instance.ask("report")
    began, changes = time.monotonic(), 0
    click.echo(ROW_FORMAT.format("s", "instance", "role", "flag", "its read", "a write", "counted"))
    while seconds is None or time.monotonic() < began + seconds:
        time.sleep(1)
        for instance in instances:
            instance.ask("report")
            role = "chief" if instance.report["is_chief"] else "standby"
            read, write = (format_duration(instance.report[name]) for name in ("read_s", "write_s"))
            click.echo(
                ROW_FORMAT.format(
                    round(time.monotonic() - began),
                    instance.number,
                    role,
                    instance.report["flag"],
                    read,
                    write,
                    f"{instance.report['counted']:,}",
                )
            )
        chiefs = [instance for instance in instances if instance.report["is_chief"]]
        if kills_chief and chiefs and time.monotonic() > began + FAIL_AFTER_S:
            kills_chief = False
            instances.remove(chiefs[0])
            chiefs[0].kill()
            click.echo(f"Instance {chiefs[0].number} was killed. Another will take over when the role's TTL expires.")
        if time.monotonic() > began + (changes + 1) * FLAG_CHANGE_INTERVAL_S - 2:
            changes += 1
            change_flag(store, instances, COLOURS[changes % len(COLOURS)])


def change_flag(store: PostgresStore, instances: list[Instance], colour: str) -> None:
    began = time.monotonic()
    store["flags/colour"] = colour.encode()
    took = format_duration(time.monotonic() - began)
    for instance in instances:
        instance.ask("report")
        if instance.report["flag"] != colour:
            raise TenureError(f"instance {instance.number} read the old flag after the write had returned")
    click.echo(f"Setting the flag to {colour} took {took}. No instance read the old value afterwards.")


def format_duration(seconds: float | None) -> str:
    if seconds is None:
        return "-"
    return (
        f"{seconds * 1e9:.0f} ns"
        if seconds < 1e-5
        else f"{seconds * 1e3:.2f} ms"
        if seconds < 1
        else f"{seconds:.2f} s"
    )


async def drop_store(address: Address) -> None:
    tables = Tables(address)
    try:
        await tables.session.connect()
        await tables.drop()
    except ServerError as error:
        click.echo(f"tenure: cleanup failed ({error}): drop the schema {address.schema} yourself", err=True)
    finally:
        tables.session.disconnect()

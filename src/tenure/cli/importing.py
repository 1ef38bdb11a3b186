"""`tenure import SOURCE TARGET`: the keys of a Redis, with their types and lives, and its functions.

A file (`dump.rdb`) is read by a redis-server of this machine, which is started for it and ended again: nobody reads
these files better. What was copied is compared, key by key, by what a client sees. The exit code is 0 when everything
arrived and is equal, 1 when not.
"""

from __future__ import annotations

import contextlib
import shutil
import subprocess
import sys
import tempfile
import time
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

import click

if TYPE_CHECKING:
    from collections.abc import Iterator

__all__ = ["import_"]

EXIT_DIFFERENT = 1
EXIT_MISSING_EXTRA = 69  # EX_UNAVAILABLE
AT_ONCE = 500  # keys
NO_TTL = -1
FOR_EVER_MS = 0
START_S = 600.0  # a large file takes long to load


def leave(reason: str, code: int) -> NoReturn:
    """End with a sentence."""
    click.echo(f"tenure: {reason}", err=True)
    sys.exit(code)


@contextlib.contextmanager
def server_of(file: Path) -> Iterator[str]:
    """The address of a Redis that has loaded a dump."""
    binary = shutil.which("redis-server") or shutil.which("valkey-server")
    if binary is None:
        leave("reading a dump needs a redis-server here: apt install redis-server, or copy from one that runs", 2)
    with tempfile.TemporaryDirectory() as folder:
        (Path(folder) / "dump.rdb").symlink_to(file.resolve())
        place = Path(folder) / "socket"
        options = ("--port", "0", "--unixsocket", str(place), "--dir", folder, "--save", "", "--appendonly", "no")
        process = subprocess.Popen([binary, *options], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        try:
            give_up = time.monotonic() + START_S
            while not place.exists():
                if process.poll() is not None:
                    said = (process.stdout.read() if process.stdout else "").strip().splitlines()
                    leave(f"{file} cannot be read: {said[-1] if said else 'redis-server ended at once'}", 2)
                if time.monotonic() > give_up:
                    leave(f"{file} was not loaded within {START_S:.0f} s", 2)
                time.sleep(0.02)
            yield f"unix://{place}"
        finally:
            process.terminate()
            process.wait()
            if process.stdout:
                process.stdout.close()


def databases_of(client: Any) -> dict[int, int]:
    """How many keys are in each that has any."""
    return {int(name[2:]): found["keys"] for name, found in client.info("keyspace").items()}


def in_groups(keys: Iterator[bytes]) -> Iterator[list[bytes]]:
    """So many at once."""
    while group := list(islice(keys, AT_ONCE)):
        yield group


def contents(client: Any, keys: list[bytes], types: list[str]) -> list[Any]:
    """What a client sees of them; where there is no order, in one of its own."""
    pipe = client.pipeline(transaction=False)
    for key, type in zip(keys, types, strict=True):
        match type:
            case "hash":
                pipe.hgetall(key)
            case "list":
                pipe.lrange(key, 0, -1)
            case "set":
                pipe.smembers(key)
            case "zset":
                pipe.zrange(key, 0, -1, withscores=True)
            case "stream":
                pipe.xrange(key)
            case _:
                pipe.get(key)
    return list(pipe.execute(raise_on_error=False))


class Import:
    """One copy of one Redis."""

    def __init__(self, source: Any, target: Any, *, replace: bool) -> None:
        self.source = source
        self.target = target
        self.replace = replace
        self.copied = 0
        self.refused: list[str] = []
        self.different: list[bytes] = []

    def take(self, keys: list[bytes]) -> list[bytes]:
        """Copies them; those that arrived."""
        pipe = self.source.pipeline(transaction=False)
        for key in keys:
            pipe.dump(key).pttl(key)
        found = pipe.execute()
        there = [
            (key, payload, life)
            for key, payload, life in zip(keys, found[::2], found[1::2], strict=True)
            if payload is not None  # else it has ended meanwhile
        ]
        pipe = self.target.pipeline(transaction=False)
        for key, payload, life in there:
            pipe.restore(key, FOR_EVER_MS if life == NO_TTL else max(life, 1), payload, replace=self.replace)
        arrived = []
        for (key, _, _), outcome in zip(there, pipe.execute(raise_on_error=False), strict=True):
            if isinstance(outcome, Exception):
                self.refused.append(f"{key!r}: {outcome}")
            else:
                arrived.append(key)
        self.copied += len(arrived)
        return arrived

    def compare(self, keys: list[bytes]) -> None:
        """Those that are not the same here and there; what changed or ended meanwhile is looked at once more."""
        for _ in range(2):
            pipe = self.source.pipeline(transaction=False)
            for key in keys:
                pipe.type(key)
            types = [type.decode() if isinstance(type, bytes) else type for type in pipe.execute()]
            before, after = (contents(client, keys, types) for client in (self.source, self.target))
            keys = [
                key
                for key, type, one, other in zip(keys, types, before, after, strict=True)
                if type != "none" and (isinstance(one, Exception) or one != other)
            ]
            if not keys:
                return
        self.different.extend(keys)

    def functions(self) -> None:
        """Of a Redis that has such."""
        import redis

        with contextlib.suppress(redis.ResponseError):
            payload = self.source.execute_command("FUNCTION", "DUMP")
            if payload:
                self.target.execute_command("FUNCTION", "RESTORE", payload, "REPLACE" if self.replace else "APPEND")


def connect(url: str, database: int = 0) -> Any:
    """A client of one database, whichever the address names; ends with a sentence when nobody is there."""
    import redis

    try:
        client = redis.from_url(url, db=database)
        client.ping()
    except (redis.RedisError, ValueError) as error:
        leave(f"{url}: {error}", 2)
    return client


def copy(source: str, target: str, *, replace: bool, check: bool) -> Import:
    """All databases, under a progress bar."""
    from rich.console import Console
    from rich.progress import Progress

    made = Import(connect(source), connect(target), replace=replace)
    made.functions()
    counts = databases_of(made.source)
    with Progress(console=Console(stderr=True), transient=True) as progress:
        task = progress.add_task("copying", total=sum(counts.values()))
        for database in counts:
            made.source, made.target = connect(source, database), connect(target, database)
            for keys in in_groups(made.source.scan_iter(count=AT_ONCE)):
                arrived = made.take(keys)
                if check:
                    made.compare(arrived)
                progress.advance(task, len(keys))
    return made


@click.command("import")
@click.argument("source")
@click.argument("target")
@click.option(
    "--replace", is_flag=True, help="Replace keys that exist in TARGET. Without this option they are kept and listed."
)
@click.option("--no-check", is_flag=True, help="Do not compare the copy with the source.")
def import_(source: str, target: str, *, replace: bool, no_check: bool) -> None:
    """Copy all keys of a Redis server to a member, with their types and TTLs, and its functions.

    SOURCE is redis://HOST:PORT or a dump file. TARGET is the Redis address of any member, redis://HOST:PORT.
    """
    try:
        import redis  # noqa: F401
    except ModuleNotFoundError:
        leave("copying needs a client for Redis: pip install 'tenure[cli,redis]'", EXIT_MISSING_EXTRA)
    with contextlib.ExitStack() as stack:
        if "://" not in source:
            file = Path(source)
            if not file.is_file():
                leave(f"{source} is neither a file nor an address like redis://127.0.0.1:6379", 2)
            source = stack.enter_context(server_of(file))
        made = copy(source, target, replace=replace, check=not no_check)
    for trouble in made.refused[:10]:
        click.echo(f"not copied: {trouble}")
    for key in made.different[:10]:
        click.echo(f"different: {key!r}")
    click.echo(
        f"{made.copied} keys copied, {len(made.refused)} not copied"
        + ("" if no_check else f", {len(made.different)} different")
    )
    sys.exit(EXIT_DIFFERENT if made.refused or made.different else 0)

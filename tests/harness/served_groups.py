"""A store with several groups, whose members run `tenure serve` from one settings file."""

import itertools
from typing import Any, Self
lazy from collections.abc import Iterable, Mapping, Sequence
lazy from pathlib import Path

from tests.harness.served_cluster import ServedCluster, toml
from tests.harness.timing import STABLE, settings_of
from tests.harness.waiting import HANG_S, wait_until
from tests.harness.wire import Wire

import tenure
from tenure.coordinator.sharded import SLOTS, slot_of
lazy from tenure.config import Config

ACCESS_KEY, SECRET_KEY = "AKIATEST", "a-secret-for-the-tests-of-groups"


class ServedGroups(ServedCluster):
    """A multi-group cluster with globally unique member ids. Use only the `Cluster` waits that take `among`.

    Attributes:
        groups: the ids of each group.
        changes: per-member setting overrides, applied by `write`.
    """

    def __init__(
        self,
        folder: Path,
        sizes: Sequence[int] = (1, 1, 1),
        *,
        config: Config = STABLE,
        front_ends: Sequence[str] = ("redis",),
        settings: Mapping[str, str] | None = None,
    ) -> None:
        """If `sizes` has one element, the store is not sharded."""
        super().__init__(folder, sum(sizes), config=config, front_ends=front_ends, settings=settings)
        ids = iter(self.members)
        self.groups = [tuple(itertools.islice(ids, size)) for size in sizes]
        self.changes: dict[int, dict[str, Any]] = {}
        self._listeners, self._config = ("peer", "admin", *front_ends), config
        self._settings = {"cluster": "shop", **(settings or {})}
        self.write(self.file)

    def write(self, file: Path, groups: Sequence[Sequence[int]] | None = None, **settings: str) -> Path:
        """Write a settings file, by default with this store's groups and settings."""
        groups = groups or self.groups
        lines = [*toml(self._settings | settings), "[config]", *toml(settings_of(self._config))]
        for group, ids in enumerate(groups):
            for id in ids:
                table = {name: self.address(id, name) for name in self._listeners}
                table |= {"directory": str(self.folder / str(id))} | ({"group": group} if len(groups) > 1 else {})
                lines += [f"[members.{id}]", *toml(table | self.changes.get(id, {}))]
        file.write_text("\n".join(lines) + "\n")
        return file

    def __enter__(self) -> Self:
        """Start the members, and wait until all of them know every leader."""
        try:
            self.start_all()
            self.wait_for_maps()
        except BaseException:
            self.close()
            raise
        return self

    def leader_of(self, group: int) -> int:
        return self.leader_id(among=self.groups[group])

    def wait_for_maps(self) -> None:
        def are_current() -> bool:
            leaders = [self.leader_of(group) for group in range(len(self.groups))]
            return len(leaders) == 1 or all(self.leaders_seen_by(id) == leaders for id in self.running())

        wait_until(are_current, "every member knows the leaders of all groups")

    def leaders_seen_by(self, id: int) -> list[int | None]:
        return [group["leader"] for group in (self.status(id) or {}).get("layout", {}).get("groups", ())]

    def group_of(self, name: str | bytes) -> int:
        return slot_of(name) * len(self.groups) // SLOTS

    def emptied(self):
        """Delete all keys and functions, and return the store."""
        for id, *_ in self.groups:
            with self.wire(id) as wire:
                wire.run("FLUSHALL; FUNCTION FLUSH")
        return self

    def name_in(self, group: int, stem: str = "key") -> str:
        """A name for a key, a lock or a table that belongs to this group."""
        return next(name for number in itertools.count() if self.group_of(name := f"{stem}{number}") == group)

    def addresses(self, groups: Iterable[Iterable[int]] | None = None) -> str:
        """Return the addresses in `tenure.connect` format."""
        return "+".join(",".join(self.address(id, "redis") for id in ids) for ids in groups or self.groups)

    def connect(self, **options: Any) -> tenure.Store:
        return tenure.connect(self.addresses(), **{"timeout": HANG_S} | options)

    def wire(self, id: int) -> Wire:
        return Wire(self.port(id, "redis"))

    def url(self, id: int) -> str:
        return f"redis://{self.address(id, 'redis')}"

    def sdk(self, id: int, service: str = "dynamodb", *, attempts: int = 1, timeout_s: float = HANG_S) -> Any:
        """Return a boto3 client for one member."""
        import boto3
        from botocore.config import Config

        return boto3.session.Session(ACCESS_KEY, SECRET_KEY, region_name="us-east-1").client(
            service,
            endpoint_url=f"http://{self.address(id, 'dynamodb')}",
            config=Config(retries={"total_max_attempts": attempts}, read_timeout=timeout_s, proxies={}),
        )


def create_table(client: Any, name: str, **more: Any) -> dict[str, Any]:
    """Create a table with the string key `id`."""
    return client.create_table(
        TableName=name,
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
        BillingMode="PAY_PER_REQUEST",
        **more,
    )["TableDescription"]

"""Saves all groups of a store whose groups run in separate processes, in one file and with no half transaction.

The command holds the backup locks as a client, while one member of each group begins its snapshot.
"""

import contextlib
import dataclasses
import itertools
import secrets
import shutil
import tempfile
import zipfile
from concurrent.futures import ThreadPoolExecutor
from typing import IO
lazy from collections.abc import Generator, Sequence
lazy from pathlib import Path

from tenure.admin.backup import BEGUN, ON_DISK, download, receive
from tenure.admin.client import ask_status
from tenure.engine._directory.share import Share, store_name
from tenure.errors import TenureError
from tenure.migration.backup import CHUNK_BYTES, Manifest, add_manifest, group_backup_name, verify
from tenure.migration.backup_lock import CutMissed, between_transactions, with_retries
from tenure.migration.files import new_file
from tenure.migration.report import MigrationError
lazy from tenure._api.backend import Backend
lazy from tenure.admin.client import CredentialsAt

__all__ = ["save_groups"]

STATUS_TIMEOUT_S = 2.0  # after this, another member of the group is preferred


@dataclasses.dataclass(slots=True)
class GroupDownload:
    """Fetches one group's backup into `file`, from the first of the admin `addresses`."""

    share: Share
    addresses: list[str]
    file: IO[bytes]
    timeout_s: float
    credentials_at: CredentialsAt
    chunks: Generator[bytes] | None = None
    is_wanted: bool = False

    def choose_member(self) -> None:
        """Put a member that knows a leader first. Waiting for a dead one would hold up transactions."""
        failures = []
        for timeout_s in (STATUS_TIMEOUT_S, self.timeout_s):
            for address in list(self.addresses):
                try:
                    tls = self.credentials_at(address, timeout_s).tls
                    if ask_status(address, timeout=timeout_s, tls=tls).get("leader") or timeout_s == self.timeout_s:
                        return
                except (OSError, TenureError) as error:
                    failures.append(f"{address}: {error}")
                self.addresses.append(self.addresses.pop(0))
        raise MigrationError(
            f"no backup was made, since no member of {self.share} answers; {'; '.join(dict.fromkeys(failures))}"
        )

    def begin(self, answer_when: str) -> None:
        """Return once the member's snapshot has begun."""
        with self._blaming_member():
            self.is_wanted = True
            self.chunks = download(self.addresses[0], self.timeout_s, self.credentials_at, answer_when=answer_when)
            next(self.chunks)

    def finish(self) -> Manifest:
        """Receive and verify the backup."""
        assert self.chunks is not None
        with self._blaming_member():
            manifest = receive(itertools.takewhile(lambda _: self.is_wanted, self.chunks), self.file)
        if manifest.share != self.share:
            raise MigrationError(f"the member at {self.addresses[0]} is not in {self.share}: correct the settings file")
        return manifest

    def cancel(self) -> None:
        """Make `finish` give up. Thread-safe."""
        self.is_wanted = False

    def close(self) -> None:
        """End the request, if there is one."""
        if self.chunks is not None:
            self.chunks.close()

    @contextlib.contextmanager
    def _blaming_member(self) -> Generator[None]:
        try:
            yield
        except MigrationError as error:
            self.addresses.append(failed := self.addresses.pop(0))
            raise CutMissed(f"{failed}: {error}") from error


def save_groups(
    groups: Sequence[Backend],
    admins: Sequence[Sequence[str]],
    path: Path,
    *,
    replace: bool,
    timeout_s: float,
    credentials_at: CredentialsAt,
) -> Manifest:
    """Download and verify a backup of all groups. `admins` has the admin addresses of each."""
    with new_file(path, replace=replace) as file, contextlib.ExitStack() as stack:
        downloads = [
            GroupDownload(
                Share(number, len(admins)),
                list(addresses),
                stack.enter_context(tempfile.TemporaryFile(dir=path.resolve().parent)),
                timeout_s,
                credentials_at,
            )
            for number, addresses in enumerate(admins)
        ]

        def attempt(waits_for_disk: bool) -> list[Manifest]:
            with contextlib.ExitStack() as requests:
                for one in downloads:
                    requests.callback(one.close)
                pool = requests.enter_context(ThreadPoolExecutor(len(downloads), "tenure-backup"))
                for one in downloads:
                    requests.callback(one.cancel)  # before the pool waits for its threads
                list(pool.map(GroupDownload.choose_member, downloads))
                with between_transactions(groups, timeout_s):
                    list(pool.map(lambda one: one.begin(ON_DISK if waits_for_disk else BEGUN), downloads))
                return list(pool.map(GroupDownload.finish, downloads))  # at once, or a member would stop sending

        write_archive(file, downloads, with_retries(attempt))
        return verify(file, "the new file", "check the disk")


def write_archive(output: IO[bytes], downloads: Sequence[GroupDownload], manifests: Sequence[Manifest]) -> None:
    """Combine the groups' backups, which are already compressed."""
    with zipfile.ZipFile(output, "w") as archive:
        for one in downloads:
            with one.file, archive.open(group_backup_name(one.share.group), "w", force_zip64=True) as entry:
                one.file.seek(0)
                shutil.copyfileobj(one.file, entry, CHUNK_BYTES)
        first = manifests[0]
        whole = Manifest(
            secrets.token_hex(16),
            store_name(first.cluster),
            min(manifest.taken for manifest in manifests),
            first.version,
            [manifest.snapshots[0] for manifest in manifests],
            any(manifest.unfinished_import for manifest in manifests),
            has_group_backups=True,
        )
        add_manifest(archive, whole)
    output.flush()

"""`Installer`: checks that the server is a primary with a complete store, and creates or upgrades the schema.

See rule 23 of docs/internals/design/0020-postgresql.md.
"""

import logging

from tenure._api import problems
from tenure._postgresql.errors import NO_PRIMARY_KEY_ERROR, STANDBY_ERROR, ServerError
from tenure._process.fork_gate import get_logger
from tenure.errors import InvalidArgument
lazy from tenure._postgresql.address import Address
lazy from tenure._postgresql.tables import Findings, Tables

logger = get_logger("tenure.postgresql")

CREATED_WARNING = (
    "%s was created, and is empty. If you meant to restore it, drop the schema %s first, and use create=False"
)
CREATE_DISABLED_ERROR = (
    "the store does not exist, and neither a command nor create=False creates it: check the store's name, restore it, "
    "or run the SQL printed by `{}`"
)
SCHEMA_GONE_ERROR = "the store's schema has disappeared: restore it, or restart this process to create an empty store"
EMPTY_TABLES_ERROR = (
    "the store's tables are empty: if a restore is in progress, wait for it to finish; "
    "otherwise run the SQL printed by `{}`"
)
SCHEMA_RENAMED_ERROR = (
    "its schema was renamed, but its functions still use the old name: have its owner run the SQL printed by `{}`"
)
OUTDATED_WARNING = (
    "%s uses SQL functions from an earlier release, which can issue a lock token twice after a restore. "
    "Have its owner run the SQL printed by `%s`; you do not need to stop the application%s"
)


class Installer:
    """Validates each new connection, raising `ServerError` on failure. Used only by the store's background task.

    Attributes:
        is_writable: whether the database role may append to the log table, based on the last check or append.
        is_read_only: whether the session was read-only at the last check.
    """

    def __init__(self, tables: Tables, address: Address, *, may_create: bool) -> None:
        self._may_create = may_create
        self.is_writable = self.is_read_only = False
        self._tables, self._address = tables, address
        self._command = f"tenure postgresql schema --name {address.name}"
        self._checked_connection = 0  # the number of the last connection that passed the check
        self._has_seen_store = self._has_warned = False

    @property
    def is_due(self) -> bool:
        """Whether the current connection still needs to be checked."""
        return self._checked_connection != self._tables.session.connections

    def doubt(self) -> None:
        """Mark the current connection as unchecked, so that `is_due` is true."""
        self._checked_connection = 0

    async def check_server(self, tables: Tables) -> Findings:
        """Check that `tables` is connected to a primary on which the store exists or can be created. Read-only."""
        findings = await tables.inspect()
        if findings.is_standby:
            raise ServerError(STANDBY_ERROR, is_standby=True)
        if findings.exists and not findings.has_key:
            raise ServerError(NO_PRIMARY_KEY_ERROR)
        if not findings.exists and self._has_seen_store:
            raise ServerError(SCHEMA_GONE_ERROR)
        if findings.is_renamed and not (findings.is_owner and findings.is_writable):
            raise ServerError(SCHEMA_RENAMED_ERROR.format(self._command), InvalidArgument)
        return findings

    async def check(self, *, is_new_server: bool) -> None:
        """Check the server and the schema, and create or upgrade the schema if needed.

        With `is_new_server`, also check that the tables are not empty.
        """
        self.doubt()
        number = self._tables.session.connections
        try:
            findings = await self.check_server(self._tables)
        except ServerError as error:
            if error.is_standby:
                self._tables.session.refuse()
            raise
        if findings.is_renamed:  # the functions still refer to the old schema name
            await self._tables.install()
            findings = await self._tables.inspect()
        has_snapshot = has_marker = findings.exists
        if findings.exists and (is_new_server or findings.is_outdated):
            has_snapshot, has_marker = await self._tables.contents()
        if not has_snapshot:
            findings = await self._create(exists=findings.exists)
        elif not has_marker and not findings.is_outdated and findings.is_writable:
            await self._add_marker()
        if findings.is_outdated:
            await self._upgrade(findings)
        self._checked_connection, self._has_seen_store, self.is_writable = number, True, findings.is_writable
        self.is_read_only = findings.is_read_only

    def note_append(self) -> None:
        """Record a successful append, which proves that the store is writable regardless of the last check."""
        self.is_writable, self.is_read_only = True, False

    async def _create(self, *, exists: bool) -> Findings:
        if self._has_seen_store:
            raise ServerError(EMPTY_TABLES_ERROR.format(self._command))
        if not self._may_create:
            raise ServerError(CREATE_DISABLED_ERROR.format(self._command), InvalidArgument)
        if exists and not await self._tables.is_unused():  # new rows would make a data-only restore fail
            raise ServerError(EMPTY_TABLES_ERROR.format(self._command))
        await self._tables.install()
        if not (await self._tables.contents())[0]:  # the log has rows, but there is no snapshot
            raise ServerError(EMPTY_TABLES_ERROR.format(self._command))
        problems.log(logger, logging.WARNING, CREATED_WARNING, self._address, self._address.schema)
        return await self._tables.inspect()

    async def _add_marker(self) -> None:
        """Try to add the marker row, which lets tenure detect later that the tables were restored from a dump.

        The store works without the marker, so server errors such as a full disk are ignored.
        """
        try:
            await self._tables.install()
        except ServerError as error:
            if error.state is None:
                raise

    async def _upgrade(self, found: Findings) -> None:
        """Update outdated SQL functions if the role is allowed to. Otherwise warn once; the old ones still work."""
        cause = ""
        if found.is_owner and found.is_writable:
            try:
                await self._tables.install()
            except ServerError as error:
                if error.state is None:
                    raise
                cause = f". The automatic upgrade failed: {error}"
            else:
                problems.log(
                    logger, logging.INFO, "%s was upgraded to the SQL functions of this release", self._address
                )
                await self._tables.inspect()
                return
        if not self._has_warned:
            self._has_warned = True
            problems.log(logger, logging.WARNING, OUTDATED_WARNING, self._address, self._command, cause)

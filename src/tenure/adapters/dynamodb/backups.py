"""DescribeContinuousBackups and UpdateContinuousBackups, provided for compatibility with Terraform.

The setting is stored and reported, but no backups are made. Durability comes from replication to a majority of members.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from tenure.adapters.dynamodb.errors import ApiError
from tenure.adapters.dynamodb.operation import Answer, Read, Write
from tenure.adapters.dynamodb.schema import TABLE_PREFIX, decode_table, save_table, table_name

if TYPE_CHECKING:
    from tenure.adapters.dynamodb import shapes
    from tenure.adapters.dynamodb.operation import RequestContext
    from tenure.adapters.dynamodb.schema import Table
    from tenure.adapters.space import Reader, Writer

__all__ = ["describe_continuous_backups", "update_continuous_backups"]

MAX_RECOVERY_DAYS = 35


def require_table(reader: Reader, name: str) -> Table:
    """Return the named table, or raise the backup-specific error for a missing table."""
    record = reader.get(TABLE_PREFIX + name.encode())
    if record is None:
        raise ApiError("TableNotFoundException", f"Table not found: {name}")
    return decode_table(record)


def describe_backup_setting(table: Table) -> dict[str, Any]:
    """Describe the backup setting. The restore window is omitted, because no backups exist."""
    status = "ENABLED" if table.recovery_days else "DISABLED"
    recovery: dict[str, Any] = {"PointInTimeRecoveryStatus": status}
    if table.recovery_days:
        recovery["RecoveryPeriodInDays"] = table.recovery_days
    return {"ContinuousBackupsStatus": status, "PointInTimeRecoveryDescription": recovery}


def describe_continuous_backups(request: shapes.OfTable, _: RequestContext) -> Read:
    """Report the point-in-time recovery setting."""
    name = table_name(request.table_name)

    def work(reader: Reader) -> Answer:
        return {"ContinuousBackupsDescription": describe_backup_setting(require_table(reader, name))}

    return Read(work)


def update_continuous_backups(request: shapes.UpdateContinuousBackups, _: RequestContext) -> Write:
    """Store the point-in-time recovery setting."""
    name = table_name(request.table_name)
    specification = request.point_in_time_recovery_specification

    def work(writer: Writer) -> Answer:
        table = require_table(writer, name)
        days = (
            (specification.recovery_period_in_days or MAX_RECOVERY_DAYS)
            if specification.point_in_time_recovery_enabled
            else 0
        )
        table = replace(table, recovery_days=days)
        save_table(writer, table)
        return {"ContinuousBackupsDescription": describe_backup_setting(table)}

    return Write(work)

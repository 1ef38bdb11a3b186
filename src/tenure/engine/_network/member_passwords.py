"""Reads a member's Redis password or admin token from its file, and again whenever the file changes."""

from pathlib import Path

from tenure._process.fork_gate import get_logger
from tenure.config import refuse
from tenure.engine._network.password_files import check_token, parse_password, parse_token, refuse_placeholder
from tenure.engine._network.private_files import file_stamp, read_private
from tenure.errors import TenureError

logger = get_logger("tenure.engine")


class FromFile(str):
    """A password or token that remembers its file, so that `current` can return a newer one. Thread-safe.

    Attributes:
        field: "redis_password_file" or "admin_token_file".
        path: the file's absolute path.
        latest: the file's stamp when it was last read, and the last usable value.
    """

    __slots__ = ("field", "latest", "path")
    field: str
    path: str
    latest: tuple[object, str]

    @classmethod
    def of(cls, value: str, field: str, path: str, stamp: object = ()) -> FromFile:
        """Mark `value` as read from `path`. Without a `stamp`, the first call of `current` reads the file again."""
        marked = cls(value)
        marked.field, marked.path, marked.latest = field, str(Path(path).absolute()), (stamp, value)
        return marked


def read_credential(path: object, field: str) -> FromFile:
    """Read the file that the setting `field` names.

    Raises:
        CredentialsError: the file cannot be read, or is world-readable.
        InvalidArgument: the file holds no usable value.
    """
    if not isinstance(path, str):
        raise refuse(field, f"{path!r} is not a file name")
    stamp, text = file_stamp(path), read_private(path, field)
    refuse_placeholder(field, text)
    value = check_token(parse_token(text, path)) if field == "admin_token_file" else parse_password(text, path)
    if not value:
        raise refuse(field, f"{path} is empty")
    return FromFile.of(value, field, path, stamp)


def current(value: str) -> str:
    """Return what the file of `value` holds now, or `value` if it has no file. An unusable file changes nothing."""
    if not isinstance(value, FromFile):
        return value
    read_stamp, latest = value.latest
    if (stamp := file_stamp(value.path)) != read_stamp:
        try:
            newer = str(read_credential(value.path, value.field))
        except TenureError as error:
            logger.error("%s; the previous credentials stay in use", error)
        else:
            if newer != latest:
                logger.info("credentials were reloaded: %s", value.path)
            latest = newer
        value.latest = stamp, latest
    return latest

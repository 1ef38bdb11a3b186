"""Reads the files that hold a member's credentials, and tells when they have changed."""

import os
import shlex
import stat
from pathlib import Path

from tenure._process.fork_gate import get_logger
from tenure._process.text_files import MAX_CREDENTIAL_BYTES
from tenure.errors import CredentialsError

logger = get_logger("tenure.engine")

DOCKER_SECRET_MODE = 0o444


def file_stamp(path: str) -> tuple[int, ...] | None:
    """Return a value that changes with a file's contents or mode, or None if the file is missing."""
    try:
        status = os.stat(path)  # noqa: PTH116 - follows the symlinks that containers use to swap files
    except OSError:
        return None
    return status.st_mtime_ns, status.st_ino, status.st_size, status.st_mode


def read_private(path: str | os.PathLike[str], field: str) -> str:
    """Read a text file, checking that only its owner and group can access it. Container secrets are exempt.

    Raises:
        CredentialsError: the file cannot be read, or is world-readable.
    """
    try:
        with Path(path).open("rb") as stream:
            mode, is_mounted = 0, False
            if hasattr(os, "fstatvfs"):  # missing on Windows, where every file's mode looks world-readable
                mode = stat.S_IMODE(os.fstat(stream.fileno()).st_mode)
                is_mounted = bool(os.fstatvfs(stream.fileno()).f_flag & os.ST_RDONLY)
            content = stream.read(MAX_CREDENTIAL_BYTES + 1)
        # OpenSSL reads a key itself, and skips any text around the PEM block.
        text = content.decode("latin-1" if field == "key_file" else "utf-8-sig")
    except OSError as error:
        raise CredentialsError(f"{field}: cannot read {path}: {error.strerror}", path=str(path), field=field) from error
    except UnicodeDecodeError:
        raise CredentialsError(
            f"{field}: {path} is not UTF-8 text: save it in that encoding", path=str(path), field=field
        ) from None
    # Docker and Kubernetes mount secrets world-readable on a read-only file system, so the user cannot chmod them.
    if mode == DOCKER_SECRET_MODE and not is_mounted:
        logger.warning(
            "%s: every user of this machine can read %s; unless it is a container secret, run chmod 400 on it",
            field,
            path,
        )
    elif mode & (stat.S_IROTH | stat.S_IWOTH) and not is_mounted:
        raise CredentialsError(
            f"{field}: every user of this machine can read {path}; run chmod 600 {shlex.quote(str(path))}",
            path=str(path),
            field=field,
        )
    if len(content) > MAX_CREDENTIAL_BYTES:
        raise CredentialsError(
            f"{field}: {path} is too large: the limit is {MAX_CREDENTIAL_BYTES >> 10} KiB", path=str(path), field=field
        )
    return text

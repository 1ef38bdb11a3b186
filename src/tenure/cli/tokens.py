"""Finds the admin token for a command. The first of these sources that is set is used:

1. the file named on the command line;
2. `$TENURE_ADMIN_TOKEN`;
3. the file named by `$TENURE_ADMIN_TOKEN_FILE`;
4. the file named by `admin_token_file` in the settings file, if the command reads one.

The variables are skipped if they belong to another store than that settings file.
"""

lazy from pathlib import Path

import click

from tenure._configuration.variables import admin_token_variable, full_name, variable
from tenure._process.text_files import read_text
from tenure.engine._network.password_files import check_token, parse_token
from tenure.errors import InvalidArgument
lazy from tenure.cli.named_settings import CommandSettings

__all__ = ["find_token", "token_to_send"]

TOKEN_FILE_SETTING = "admin_token_file"


def read_token(file: Path) -> str:
    try:
        return parse_token(read_text(file), file)
    except InvalidArgument as error:
        raise click.BadParameter(str(error)) from None
    except (OSError, UnicodeDecodeError) as error:
        raise click.BadParameter(f"cannot read {file}: {error}", param_hint="--token-file") from None


def find_token(file: Path | None, settings: CommandSettings) -> str | None:
    """Return the token, or None if no source is set.

    Raises:
        InvalidArgument: the file named by the variable or the settings is unusable.
    """
    token, in_variable = (
        (admin_token_variable(), variable(TOKEN_FILE_SETTING)) if settings.takes_token else (None, None)
    )
    if file is not None:
        token = read_token(file)
    if token or (path := in_variable or settings.table.get(TOKEN_FILE_SETTING)) is None:
        return token
    source = full_name(TOKEN_FILE_SETTING) if in_variable else TOKEN_FILE_SETTING
    try:
        return check_token(parse_token(read_text(path), path))
    except (InvalidArgument, OSError, TypeError, ValueError) as error:
        raise InvalidArgument(f"{source}: cannot read a token from {path}: {error}", field=source) from None


def token_to_send(file: Path | None, settings: CommandSettings) -> str | None:
    """Like `find_token`, but only warn about an unusable file, since the request may not need a token."""
    try:
        return find_token(file, settings)
    except InvalidArgument as error:
        click.echo(f"tenure: warning: {error}; continuing without a token", err=True)
        return None

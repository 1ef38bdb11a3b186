"""A click type for directory arguments. Needed because shells do not expand the `~` in `--option=~/data`."""

from typing import Any
lazy from collections.abc import Callable
lazy from pathlib import Path

import click

from tenure.errors import InvalidArgument

__all__: list[str] = []


class Directory(click.Path):
    """A path that is interpreted the same way as in `tenure.open`."""

    def __init__(
        self, in_use: Callable[[Path], bool] | None = None, *, file_okay: bool = False, **options: Any
    ) -> None:
        """Create the parameter type.

        `in_use` checks whether a directory has data, and defaults to `has_member_files`.
        """
        super().__init__(file_okay=file_okay, **options)
        self._in_use = in_use

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Expand `~` and reject URLs."""
        from tenure.engine._directory.paths import has_member_files, resolve_directory

        try:
            name = resolve_directory(value, in_use=self._in_use or has_member_files)
        except InvalidArgument as error:
            self.fail(str(error).removeprefix("directory: "), param, ctx)
        return super().convert(name, param, ctx)

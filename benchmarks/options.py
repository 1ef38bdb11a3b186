"""`--quick`, which every script of this folder has: the same steps at so small a size that the figures say nothing."""

from __future__ import annotations

import argparse


def parser(docstring: str | None) -> argparse.ArgumentParser:
    """A parser whose help is the script's docstring."""
    made = argparse.ArgumentParser(description=docstring, formatter_class=argparse.RawDescriptionHelpFormatter)
    made.add_argument("--quick", action="store_true", help="only show that the script works, in a few seconds")
    return made


def parse(options: argparse.ArgumentParser, **quick_defaults: object) -> argparse.Namespace:
    """Read the command line. With `--quick`, these defaults replace the usual ones."""
    if options.parse_args().quick:
        options.set_defaults(**quick_defaults)
    return options.parse_args()


def is_quick(docstring: str | None) -> bool:
    """For a script without other options."""
    return bool(parser(docstring).parse_args().quick)

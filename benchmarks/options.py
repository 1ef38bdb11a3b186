"""The shared `--quick` option, which runs a benchmark at a tiny size as a smoke test."""

import argparse


def parser(docstring: str | None) -> argparse.ArgumentParser:
    """Return a parser that uses `docstring` as its help text."""
    made = argparse.ArgumentParser(description=docstring, formatter_class=argparse.RawDescriptionHelpFormatter)
    made.add_argument("--quick", action="store_true", help="only show that the script works, in a few seconds")
    return made


def parse(options: argparse.ArgumentParser, **quick_defaults: object) -> argparse.Namespace:
    """Parse the command line, applying `quick_defaults` if `--quick` is given."""
    if options.parse_args().quick:
        options.set_defaults(**quick_defaults)
    return options.parse_args()


def is_quick(docstring: str | None) -> bool:
    """Parse the command line of a script whose only option is `--quick`."""
    return bool(parser(docstring).parse_args().quick)

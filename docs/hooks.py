"""What MkDocs must do so that the site shows a page as the repository does. `mkdocs.yml` loads this file."""

import re

CELL = re.compile(r"<td>.*?</td>")
SOURCE_LINK = re.compile(r"\[([^]]+)]\((?:\.\./)+(?:cython|src)/[^)]+\)")


def on_page_markdown(markdown: str, **_: object) -> str:
    """Replace each link to a source file with its text, since the site does not contain the sources."""
    return SOURCE_LINK.sub(r"\1", markdown)


def on_page_content(html: str, **_: object) -> str:
    """Remove the backslash that keeps a bar from ending a table's cell. Python-Markdown leaves it in code."""
    return CELL.sub(lambda cell: cell[0].replace("\\|", "|"), html)

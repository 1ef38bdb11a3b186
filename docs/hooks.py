"""What MkDocs must do so that the site shows a page as the repository does. `mkdocs.yml` loads this file."""

import re

CELL = re.compile(r"<td>.*?</td>")


def on_page_content(html: str, **_: object) -> str:
    """Remove the backslash that keeps a bar from ending a table's cell. Python-Markdown leaves it in code."""
    return CELL.sub(lambda cell: cell[0].replace("\\|", "|"), html)

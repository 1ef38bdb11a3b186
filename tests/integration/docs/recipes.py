"""The page of recipes, and the comment that names each recipe's file."""

import re

DOCUMENT = "docs/recipes.md"
FILE = re.compile(r"# (\S+\.py)(, at its end)?\n")

import os

REMEDIES: str

def owner_of(path: str | os.PathLike[str], number: int | None) -> str: ...

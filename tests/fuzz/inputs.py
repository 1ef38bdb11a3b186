"""Corpus locations and minimization.

`tests/fuzz/corpus/TARGET` is checked in, and holds seeds (`seed-...`) and inputs found by fuzzing. A run also reads
and extends the local corpus in `build/fuzz/corpus/TARGET`.
"""

import hashlib
import re
from pathlib import Path

from tests.fuzz.build import BUILD

KEPT = Path(__file__).with_name("corpus")
FOUND = BUILD / "corpus"
FOUND_NAME = re.compile("[0-9a-f]{16}")


def control_of(target: str) -> str:
    """Return libFuzzer's merge control file, which lists permanent inputs first and then the rest by size."""
    paths = [path for folder in (KEPT / target, FOUND / target) if folder.is_dir() for path in folder.iterdir()]
    paths.sort(key=lambda path: (path.parent != KEPT / target or is_by_fuzzing(path), path.stat().st_size, path.name))
    return f"{len(paths)}\n0\n" + "".join(f"{path}\n" for path in paths)


def dictionary_of_commands() -> str:
    """Return libFuzzer's dictionary for `redis`: the seeds' requests and options, and boundary values."""
    text = b"\n".join(path.read_bytes() for path in (KEPT / "redis").glob("seed-*"))
    found = {b"\n%s\n" % request for request in re.findall(rb"(?m)^[A-Z+.]+ [ -~]{1,40}$", text)}
    words = {*re.findall(rb" ([A-Z]+)\b", text), b"...", b'""', b"inf", b"nan", b"1e308"}
    words |= {b"%d" % number for bits in (0, 31, 32, 63, 64) for number in (2**bits - 1, 2**bits, -(2**bits))}
    found |= {b" %s%s" % (word, end) for word in words for end in (b" ", b"\n")}
    return "".join('"' + "".join(f"\\x{byte:02x}" for byte in token) + '"\n' for token in sorted(found))


def is_by_fuzzing(path: Path) -> bool:
    """Whether the input is named by its hash and may be replaced, unlike seeds and regression inputs."""
    return FOUND_NAME.fullmatch(path.name) is not None


def cover(control: str) -> list[Path]:
    """Choose a small set of inputs that preserves edge coverage, from libFuzzer's merge control file.

    The file lists the edges that each input reached first. Greedily picks the input that adds the most edges,
    preferring the shorter one on a tie.
    """
    sizes: dict[int, int] = {}
    edges: dict[int, set[int]] = {}
    lines = control.splitlines()
    count = int(lines[0])
    names = lines[2 : 2 + count]
    for line in lines[2 + count :]:
        word, number, *rest = line.split()
        if word == "STARTED":
            sizes[int(number)] = int(rest[0])
        elif word == "COV":
            edges[int(number)] = set(map(int, rest))
    chosen = []
    reached: set[int] = set()
    while edges:
        best = max(edges, key=lambda i: (len(edges[i] - reached), -sizes[i], -i))
        if not edges[best] - reached:
            break
        reached |= edges.pop(best)
        chosen.append(Path(names[best]))
    return chosen


def keep(target: str, chosen: list[Path]) -> int:
    """Replace the inputs kept from earlier runs with the chosen ones. Returns their number."""
    folder = KEPT / target
    contents = {path: path.read_bytes() for path in chosen if path.parent != folder or is_by_fuzzing(path)}
    for stale in folder.iterdir():
        if is_by_fuzzing(stale):
            stale.unlink()
    for content in contents.values():
        (folder / hashlib.sha1(content, usedforsecurity=False).hexdigest()[:16]).write_bytes(content)
    return len(contents)

"""Opens the data directories and backups that earlier releases wrote to `recorded_samples`."""

import hashlib
import json
import tarfile
import uuid
from pathlib import Path
from typing import Any

import redis
from tests.faults.record_caches import run_tenure
from tests.harness.waiting import HANG_S

import tenure
from tenure.config import Config
from tenure.engine import NativeEngine

SAMPLES = Path(__file__).with_name("recorded_samples")
CONFIG = Config(segment_bytes=1 << 17, max_message_bytes=1 << 16, stall_limit_s=HANG_S, call_timeout_s=HANG_S)
SHOWN_BYTES = 1000  # CONTENTS.json stores longer values as a size and first byte
SHORT_BYTES = 500  # CONTENTS.json stores longer values as a size and digest


class Sample:
    """One release's unpacked directories and their expected contents."""

    def __init__(self, release: str, into: Path) -> None:
        with tarfile.open(SAMPLES / f"{release}.tar.gz") as archive:
            archive.extractall(into, filter="data")
        self.folder = into / release
        self.contents: dict[str, Any] = json.loads((self.folder / "CONTENTS.json").read_text())

    def open(self, name: str, machine: Any, **more: Any) -> NativeEngine:
        cluster = self.contents[name].get("cluster_id")
        engine = NativeEngine(
            machine,
            directory=self.folder / name,
            cluster_id=f"fixture-{name}" if cluster is None else uuid.UUID(cluster),
            member_id=1,
            members={1: "127.0.0.1:0"},
            config=CONFIG,
            **more,
        )
        engine.wait_for_leader(timeout=HANG_S)
        return engine


def told(value: Any) -> Any:
    """Convert a value to its form in CONTENTS.json."""
    if isinstance(value, bytes):
        if len(value) >= SHOWN_BYTES:
            return f"{len(value)} bytes of {chr(value[0])}"
        return value.decode() if value.isascii() and value.decode().isprintable() else f"hex {value.hex()}"
    if isinstance(value, dict):
        return {str(told(key)): told(one) for key, one in value.items()}
    if isinstance(value, set):
        return sorted(map(told, value))
    return [told(one) for one in value] if isinstance(value, list | tuple) else value


def client(engine: NativeEngine) -> redis.Redis:
    assert engine.redis_address is not None
    host, port = engine.redis_address.rsplit(":", 1)
    return redis.Redis(host=host, port=int(port))


def opened(sample: Sample, name: str) -> tenure.Store:
    """Open a sample directory, or restore and open a sample backup."""
    path = sample.folder / name
    if path.is_file():
        run_tenure("restore", path, path := path.with_name("restored"), "--cluster", "shop")
    return tenure.open(path, cluster="shop", members={1: "127.0.0.1:0"}, redis="127.0.0.1:0", config=CONFIG)


def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:16]


def described(value):
    """Convert a value to its form in CONTENTS.json."""
    if isinstance(value, bytes):
        if len(value) > SHORT_BYTES:
            return f"{len(value)} bytes, sha256 {digest(value)}"
        return value.decode() if value.isascii() and value.decode().isprintable() else f"hex {value.hex()}"
    if isinstance(value, dict):
        return {described(key): described(one) for key, one in value.items()}
    return list(map(described, value)) if isinstance(value, list | tuple) else value

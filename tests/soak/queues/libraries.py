"""The libraries, each with a worker and a producer of jobs, in separate processes."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

PROGRAMS = Path(__file__).parent / "programs"
HOME = Path(__file__).parents[3] / "build" / "queues"
COMMANDS = HOME / "venv" / "bin"
WORKERS = {
    "celery": ["celery", "-A", "celery_jobs", "worker", "-P", "threads", "-c", "4", "-l", "WARNING"],
    "rq": ["rq", "worker", "--url", "{url}", "--worker-class", "rq.worker.SimpleWorker", "--quiet"],
    "dramatiq": ["dramatiq", "dramatiq_jobs", "-p", "1", "-t", "4"],
    "huey": ["huey_consumer", "huey_jobs.huey", "-w", "4", "-q"],
    "taskiq": ["taskiq", "worker", "taskiq_jobs:broker", "--workers", "1", "--log-level", "ERROR"],
    "bullmq": ["node", "bullmq_jobs.mjs", "work"],
}


def install() -> None:
    """Once."""
    if not (HOME / "ready").exists():
        subprocess.run([sys.executable, "-m", "venv", HOME / "venv"], check=True)
        subprocess.run([COMMANDS / "pip", "install", "--quiet", "-r", PROGRAMS / "requirements.txt"], check=True)
        subprocess.run(
            ["npm", "install", "--silent", "--no-audit", "--no-fund", "bullmq", "ioredis"], check=True, cwd=HOME
        )
        (HOME / "ready").touch()


@dataclass
class Library:
    """A running library. Its worker is restarted when it exits, as by a supervisor."""

    name: str
    directory: Path
    url: str
    workers: int = 0
    over: bool = False
    process: subprocess.Popen[bytes] | None = None

    def __post_init__(self) -> None:
        self.directory.mkdir()
        for name in ("added", "ran"):
            (self.directory / name).touch()
        self.supervisor = threading.Thread(target=self.supervise, daemon=True)
        self.supervisor.start()

    def start(self, command: list[str]) -> subprocess.Popen[bytes]:
        environment = {
            **os.environ,
            "PATH": os.pathsep.join([str(COMMANDS), os.environ["PATH"]]),
            "PYTHONPATH": str(PROGRAMS),
            "NODE_PATH": str(HOME / "node_modules"),
            "REDIS_URL": self.url,
            "JOBS": str(self.directory),
        }
        with (self.directory / "log").open("ab") as log:
            return subprocess.Popen(
                [part.format(url=self.url) for part in command],
                env=environment,
                cwd=PROGRAMS,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def supervise(self) -> None:
        while not self.over:
            self.workers += 1
            self.process = self.start(WORKERS[self.name])
            self.process.wait()
            time.sleep(0.5)

    def add(self, jobs: int, seconds: float) -> subprocess.Popen[bytes]:
        program = ["node", "bullmq_jobs.mjs"] if self.name == "bullmq" else ["python", f"{self.name}_jobs.py"]
        return self.start([*program, "add", str(jobs), str(seconds)])

    def numbers(self, name: str) -> Counter[int]:
        """How often each job was `added` or `ran`."""
        return Counter(int(line) for line in (self.directory / name).read_text().split())

    def missing(self) -> set[int]:
        """Jobs that were acknowledged and did not run."""
        return set(self.numbers("added")) - set(self.numbers("ran"))

    def end(self) -> None:
        self.over = True
        if self.process is not None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
        self.supervisor.join(10)

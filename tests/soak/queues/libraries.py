"""Runs a worker process and a producer process for each queue library."""

import importlib.util
import os
import subprocess
import sys
import threading
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from tests.harness.processes import Process
from tests.harness.skips import node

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
    """Install the libraries on first use."""
    if not (HOME / "ready").exists():
        node()
        subprocess.run([sys.executable, "-m", "venv", HOME / "venv"], check=True)
        subprocess.run([COMMANDS / "pip", "install", "--quiet", "-r", PROGRAMS / "requirements.txt"], check=True)
        subprocess.run(
            ["npm", "install", "--silent", "--no-audit", "--no-fund", "bullmq", "ioredis"], check=True, cwd=HOME
        )
        (HOME / "ready").touch()


def lacking(name: str) -> str | None:
    """Return the name of the library's missing package, or None."""
    if (HOME / "ready").exists():
        return None
    package = {"taskiq": "taskiq_redis"}.get(name, name)
    return package if name == "bullmq" or importlib.util.find_spec(package) is None else None


@dataclass
class Library:
    """A running library. Its worker is restarted when it exits, as by a supervisor."""

    name: str
    directory: Path
    url: str
    workers: int = 0

    def __post_init__(self) -> None:
        self.directory.mkdir()
        for name in ("added", "ran"):
            (self.directory / name).touch()
        self.over = threading.Event()
        self.start_worker()
        self.supervisor = threading.Thread(target=self.supervise, daemon=True)
        self.supervisor.start()

    def start(self, command: list[str]) -> Process:
        commands = COMMANDS if (HOME / "ready").exists() else Path(sys.executable).parent
        environment = {
            **os.environ,
            "PATH": os.pathsep.join([str(commands), os.environ["PATH"]]),
            "PYTHONPATH": str(PROGRAMS),
            "NODE_PATH": str(HOME / "node_modules"),
            "REDIS_URL": self.url,
            "JOBS": str(self.directory),
        }
        command = [part.format(url=self.url) for part in command]
        return Process(command, log=self.directory / "log", env=environment, cwd=PROGRAMS, start_new_session=True)

    def start_worker(self) -> None:
        self.workers += 1
        self.process = self.start(WORKERS[self.name])

    def supervise(self) -> None:
        while not self.over.wait(0.5):
            if self.process.poll() is not None:
                self.process.end()
                self.start_worker()

    def add(self, jobs: int, seconds: float) -> Process:
        program = ["node", "bullmq_jobs.mjs"] if self.name == "bullmq" else ["python", f"{self.name}_jobs.py"]
        return self.start([*program, "add", str(jobs), str(seconds)])

    def numbers(self, name: str) -> Counter[int]:
        """How often each job was `added` or `ran`."""
        return Counter(int(line) for line in (self.directory / name).read_text().split())

    def missing(self) -> set[int]:
        """Jobs that were acknowledged and did not run."""
        return set(self.numbers("added")) - set(self.numbers("ran"))

    def close(self) -> None:
        self.over.set()
        self.supervisor.join()
        self.process.end()

"""Tests signal handling in `tenure serve`. Each test uses a subprocess, since it installs handlers."""

import subprocess
import sys

from tests.harness.waiting import HANG_S

BEGIN = "import signal, threading; from tenure.cli.serve import SignalQueue; signals = SignalQueue()\n"


def run(program):
    subprocess.run([sys.executable, "-c", BEGIN + program], check=True, timeout=HANG_S)


def test_wait_returns_if_timeout_expires_immediately():
    """The tiny timeout simulates a process pause at that moment."""
    run("""
for _ in range(20_000):
    signal.raise_signal(signal.SIGUSR1)
    assert signals.wait(1) == signal.SIGUSR1
    assert signals.wait(1e-9) is None
""")


def test_wait_returns_every_signal_received():
    """If a signal arrives just before the wait blocks, Python delays its handler until the next signal."""
    run("""
signal.signal(signal.SIGALRM, lambda *_: None)
signal.setitimer(signal.ITIMER_REAL, 1, 1)
threading.Timer(0.05, signal.pthread_kill, (threading.get_ident(), signal.SIGTERM)).start()
while (arrived := signals.wait(3600)) is None:
    pass
signal.setitimer(signal.ITIMER_REAL, 0)
assert arrived == signal.SIGTERM
for number in (signal.SIGINT, signal.SIGTERM):
    signal.raise_signal(number)
assert [signals.wait(3600), signals.wait(3600), signals.wait(0.01)] == [signal.SIGINT, signal.SIGTERM, None]
""")

"""Job threads must not receive pending signals, or they would run uWSGI's worker shutdown."""

import subprocess
import sys

from tests.harness.waiting import HANG_S

PROGRAM = f"""
import os, signal, threading, time
from tenure._process import server_detection

server_detection.PENDING_S, blocked, has_looked = {HANG_S}, {{signal.SIGHUP}}, threading.Event()
signal.signal(signal.SIGHUP, lambda *_: None)
signal.pthread_sigmask(signal.SIG_BLOCK, blocked)  # stands for a main thread that the kernel has not run yet
os.kill(os.getpid(), signal.SIGHUP)
time.sleep = lambda _: has_looked.set()
job = threading.Thread(target=lambda: (server_detection.unblock_signals(blocked), has_looked.set()))
job.start()
has_looked.wait()
print(signal.sigpending() == blocked)
signal.pthread_sigmask(signal.SIG_UNBLOCK, blocked)
job.join()
"""


def test_a_job_leaves_a_pending_signal_to_the_main_thread():
    ran = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=True)
    assert ran.stdout == "True\n"

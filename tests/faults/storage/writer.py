"""A subprocess that appends entries and prints each index once it is durable. The last batch is never flushed.

It prints "stalled" when an injected sync stall begins.
"""

import os
import re
import sys
import threading
import time

from tenure._dev import file_faults
from tenure._storage.wal import WriteAheadLog


def report_stall(call: int) -> None:
    while file_faults.calls()["sync"] < call:
        time.sleep(0.005)
    print("stalled", flush=True)


if faults := os.environ["TENURE_STORAGE_FAULTS"]:
    file_faults.configure(faults)
if stall := re.search(r"stall_sync=(\d+)", faults):
    threading.Thread(target=report_stall, args=(int(stall[1]),), daemon=True).start()
path, flushes = sys.argv[1], int(sys.argv[2])
log = WriteAheadLog(path, bytes(range(16)), 7, segment_bytes=1 << 16)
found = log.recovered().get(1)
last = found.entries[-1].index if found else 0
for index in range(last + 1, last + flushes + 1):
    log.add(1, hard=(index, 1, index - 1, 0), entries=[(1, index, index.to_bytes(8, "big") * 200)])
    log.flush()
    print(index, flush=True)
log.add(1, entries=[(1, last + flushes + 1, b"never flushed")])
print("waiting", flush=True)
sys.stdin.read()

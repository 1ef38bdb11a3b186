"""A fake host for testing the engine's threads."""

import threading
import time


class FakeCore:
    member_id = 1

    def __init__(self, *, close_takes_s=0.0):
        self.events = []
        self.closed_with = []
        self.hurried = threading.Event()
        self.close_takes_s = close_takes_s
        self.lock = threading.Lock()

    def report_spare_memory(self, spare_bytes):
        pass

    def close(self, at_once, limit_ns=-1, last_step=None):
        self.closed_with.append((at_once, limit_ns))
        if not at_once:
            self.hurried.wait(self.close_takes_s)
        if last_step is not None:
            last_step()

    def hurry(self):
        self.hurried.set()

    def failed_file(self):
        return None

    def next_event(self, deadline_ns):
        if self.events:
            return (*self.events.pop(0), 0)
        time.sleep(0.001)
        return None

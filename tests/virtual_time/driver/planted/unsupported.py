"""Things that the library cannot simulate. Each must end the run with an explanation."""

import ctypes
import fcntl
import os
import select
import signal

from tests.virtual_time.driver.planted.planting import at_start


@at_start
def call_select():
    select.select([], [], [], 1000)


@at_start
def read_a_real_pipe():
    reading_end, _ = os.pipe()
    os.read(reading_end, 1)


@at_start
def check_a_real_pipe_without_waiting():
    """This is no bug. It takes long enough for the library's timer to interrupt some of the calls."""
    events = select.poll()
    for _ in range(100):
        events.register(os.pipe()[0], select.POLLIN)
    for _ in range(50_000):
        events.poll(0)


@at_start
def wait_for_a_file_lock():
    for _ in range(2):
        fcntl.flock(os.open("/dev/shm/lock", os.O_CREAT | os.O_RDWR), fcntl.LOCK_EX)


@at_start
def wait_for_a_signal():
    signal.pause()


@at_start
def follow_a_null_pointer():
    ctypes.string_at(0)

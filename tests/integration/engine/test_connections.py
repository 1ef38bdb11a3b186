"""Socket options of the connections between members."""

import os
import socket
from pathlib import Path

from tests.harness.waiting import wait_until


def connected_sockets():
    """Yield duplicates of this process's connected sockets."""
    for link in Path("/proc/self/fd").iterdir():
        try:
            if not str(link.readlink()).startswith("socket:"):
                continue
            one = socket.socket(fileno=os.dup(int(link.name)))
        except OSError:  # closed meanwhile
            continue
        with one:
            try:
                one.getpeername()
            except OSError:
                continue
            if one.family in (socket.AF_INET, socket.AF_INET6):
                yield one


def test_sockets_use_either_keepalive_or_tcp_user_timeout(clusters):
    """With both, the kernel ignores the probe count, so one lost probe could drop the connection."""
    of_other_tests = {os.fstat(one.fileno()).st_ino for one in connected_sockets()}
    clusters(3)

    def options():
        return [
            (
                bool(one.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)),
                bool(one.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT)),
            )
            for one in connected_sockets()
            if os.fstat(one.fileno()).st_ino not in of_other_tests
        ]

    wait_until(lambda: options().count((True, False)) >= 6)  # six connections, each with two ends here
    found = options()
    assert found.count((False, True)) >= 6
    assert (True, True) not in found
    assert (False, False) not in found

"""Sends Redis requests over a plain socket, so that they can wait for a paused member."""

import socket

from tests.harness.process_cluster import ProcessCluster
from tests.harness.waiting import HANG_S


def redis_client(cluster: ProcessCluster, id: int) -> socket.socket:
    status = cluster.status(id)
    assert status is not None
    host, _, port = status["redis"].rpartition(":")
    return socket.create_connection((host, int(port)), HANG_S)


def request(key: str) -> bytes:
    return b"*2\r\n$3\r\nGET\r\n$%d\r\n%s\r\n" % (len(key), key.encode())


def redis_reads(client: socket.socket, key: str, count: int) -> list[bytes]:
    client.sendall(request(key) * count)
    return replies(client, count)


def replies(client: socket.socket, count: int) -> list[bytes]:
    """Read `count` replies. Errors keep their leading `-`."""
    found = []
    with client.makefile("rb") as stream:
        for _ in range(count):
            line = stream.readline()
            assert line.endswith(b"\r\n"), line
            found.append(stream.read(int(line[1:]) + 2)[:-2] if line.startswith(b"$") else line[:-2])
    return found

"""Adds a Redis collection to any kind of store that can hold one."""

from tests.harness.waiting import HANG_S

from tenure._api.codec import encode
from tenure._remote.backend import RemoteBackend


def add_collection(store, key):
    backend, command = store._groups.owner_of(key), (b"SADD", key, b"member")
    if isinstance(backend, RemoteBackend):
        backend.query(command, HANG_S)  # sent as a plain Redis command
    else:
        backend.send(encode(command), HANG_S)

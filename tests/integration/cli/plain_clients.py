"""Runs in a network namespace, and prints whether each client without TLS worked and sent its credential.

The arguments are an address of the namespace and, if the member is to require TLS, its certificate and key.
"""

import asyncio
import contextlib
import json
import socket
import sys
import threading

from tests.harness.waiting import HANG_S

import tenure
from tenure.admin import AdminClient
from tenure.migration.connection import Connection
from tenure.migration.report import MigrationError

CREDENTIAL = "a-credential-for-another-machine"


def recording_relay(host, port, sent):
    listener = socket.create_server((host, 0))

    def copy(source, sink, record):
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                record.extend(data)
                sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)

    def accept():
        while True:
            client, member = listener.accept()[0], socket.create_connection(("127.0.0.1", port))
            threading.Thread(target=copy, args=(client, member, sent), daemon=True).start()
            threading.Thread(target=copy, args=(member, client, bytearray()), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return f"{host}:{listener.getsockname()[1]}"


def outcomes(host, redis_port, admin_port, timeout_s):
    def read(address, call):
        with tenure.connect(address, password=CREDENTIAL, timeout=timeout_s) as store:
            call(store)

    clients = {
        "blocking": (redis_port, lambda at: read(at, lambda store: store.get("key"))),
        "asyncio": (redis_port, lambda at: read(at, lambda store: asyncio.run(store.aio.get("key")))),
        "export": (redis_port, lambda at: Connection(f"redis://:{CREDENTIAL}@{at}").close()),
        "admin": (admin_port, lambda at: AdminClient([at], token=CREDENTIAL).get("/v1/members", timeout=HANG_S)),
    }
    for name, (port, call) in clients.items():
        sent, has_worked = bytearray(), False
        with contextlib.suppress(tenure.TenureError, MigrationError):
            call(recording_relay(host, port, sent))
            has_worked = True
        yield name, [has_worked, CREDENTIAL.encode() in sent]


if __name__ == "__main__":
    host, *files = sys.argv[1:]
    config = tenure.Config(**dict(zip(("certificate_file", "key_file"), files, strict=False)))
    ports = {"redis": "127.0.0.1:7121", "admin": "127.0.0.1:7131"}
    with tenure.open("data", redis_password=CREDENTIAL, admin_token=CREDENTIAL, config=config, **ports):
        print(json.dumps(dict(outcomes(host, 7121, 7131, 1 if files else HANG_S))))

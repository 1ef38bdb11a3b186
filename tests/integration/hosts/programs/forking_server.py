"""A `multiprocessing` server: `forking_server.py METHOD PORT`. SIGHUP replaces its workers."""

import multiprocessing
import signal
import socket
import sys
import time
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer

import application

signals = []


def serve(listener):
    signals.clear()
    signal.signal(signal.SIGTERM, lambda number, _: signals.append(number))
    listener.settimeout(0.05)
    server = WSGIServer(listener.getsockname(), WSGIRequestHandler, bind_and_activate=False)
    server.socket.close()
    server.socket, (server.server_name, server.server_port) = listener, listener.getsockname()
    server.setup_environ()
    server.set_app(application.wsgi)
    while not signals:
        server.handle_request()


def main(method, port):
    for number in (signal.SIGHUP, signal.SIGTERM):
        signal.signal(number, lambda number, _: signals.append(number))
    workers = []
    with socket.create_server(("127.0.0.1", int(port))) as listener:
        while True:
            workers = [one for one in workers if one.is_alive()]
            while len(workers) < 2:
                workers.append(multiprocessing.get_context(method).Process(target=serve, args=(listener,)))
                workers[-1].start()
            time.sleep(0.05)
            if signals:
                for one in workers:
                    one.terminate()
                for one in workers:
                    one.join()
                if signals.pop() == signal.SIGTERM:
                    return


if __name__ == "__main__":
    main(*sys.argv[1:])

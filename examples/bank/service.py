"""Runs one bank replica with an HTTP server. See `python service.py --help`."""

import argparse
import contextlib
import json
import signal
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import unquote

from bank import Bank, Declined

from tenure.errors import OutcomeUnknown, Refused, TenureError
from tenure.replicated import Replicated

MAX_BODY_BYTES = 4096
MAX_CENTS = 10**12

Reply = tuple[HTTPStatus, dict[str, Any]]


def get(bank: Replicated[Bank], path: str) -> Reply:
    """Handle a GET request with a linearizable read from this member's memory."""
    if path == "/accounts":
        return HTTPStatus.OK, bank.read(lambda state: dict(state.balances))
    name = unquote(path.removeprefix("/accounts/"))
    cents = bank.read(lambda state: state.balances.get(name)) if path.startswith("/accounts/") else None
    return (HTTPStatus.NOT_FOUND, {"error": "no such account"}) if cents is None else (HTTPStatus.OK, {"cents": cents})


def post(bank: Replicated[Bank], path: str, body: bytes) -> Reply:
    """Validate the request, then replicate it. Validating first avoids the rollback after a failed command."""
    fields = {"/deposits": ["payee"], "/transfers": ["payer", "payee"]}.get(path)
    if fields is None:
        return HTTPStatus.NOT_FOUND, {"error": "post to /deposits or /transfers"}
    try:
        request = json.loads(body)
        names, cents = {field: request[field] for field in fields}, request["cents"]
    except ValueError, KeyError, TypeError, RecursionError:
        return HTTPStatus.BAD_REQUEST, {"error": f"send a JSON object with {', '.join(fields)} and cents"}
    if type(cents) is not int or not 0 < cents <= MAX_CENTS or not all(type(name) is str for name in names.values()):
        return HTTPStatus.BAD_REQUEST, {"error": f"names are texts, and cents a whole number from 1 to {MAX_CENTS}"}
    if "payer" in names:
        return HTTPStatus.OK, {"cents": bank.call(Bank.transfer, names["payer"], names["payee"], cents)}
    return HTTPStatus.OK, {"cents": bank.call(Bank.deposit, names["payee"], cents)}


class Handler(BaseHTTPRequestHandler):
    """Handles requests and maps tenure's errors to HTTP status codes."""

    bank: Replicated[Bank]
    timeout = 10

    def do_GET(self) -> None:
        """Serve a read."""
        try:
            self._reply(*get(self.bank, self.path))
        except TenureError as error:
            self._reply(HTTPStatus.SERVICE_UNAVAILABLE, {"error": str(error)})

    def do_POST(self) -> None:
        """Serve a deposit or a transfer."""
        size = self.headers.get("Content-Length", "0")
        if not size.isdecimal() or int(size) > MAX_BODY_BYTES:
            self._reply(HTTPStatus.BAD_REQUEST, {"error": f"send at most {MAX_BODY_BYTES} bytes"})
            return
        try:
            self._reply(*post(self.bank, self.path, self.rfile.read(int(size))))
        except Declined as error:
            self._reply(HTTPStatus.CONFLICT, {"error": str(error)})
        except Refused as error:
            self._reply(HTTPStatus.SERVICE_UNAVAILABLE, {"error": str(error)})
        except OutcomeUnknown as error:
            self._reply(HTTPStatus.GATEWAY_TIMEOUT, {"error": str(error)})

    def _reply(self, status: HTTPStatus, content: dict[str, Any]) -> None:
        body = json.dumps(content).encode() + b"\n"
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def main() -> None:
    """Serve until SIGTERM or Ctrl-C."""
    parser = argparse.ArgumentParser(description="One member of the bank.")
    parser.add_argument("--id", type=int, required=True, help="this member's position in --members, from 1")
    parser.add_argument("--members", nargs="+", required=True, metavar="HOST:PORT", help="where members meet")
    parser.add_argument("--http", type=int, required=True, metavar="PORT")
    parser.add_argument("--directory", required=True)
    given = parser.parse_args()
    members = dict(enumerate(given.members, 1))
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with (
        contextlib.suppress(KeyboardInterrupt),
        Replicated(Bank, given.directory, cluster="bank", member_id=given.id, members=members) as Handler.bank,
        ThreadingHTTPServer(("127.0.0.1", given.http), Handler) as server,
    ):
        server.serve_forever()


if __name__ == "__main__":
    main()

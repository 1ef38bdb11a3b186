"""An HTTP client helper for admin endpoints."""

import contextlib
import http.client
import json

from tests.harness.waiting import HANG_S

TOKEN = "a-token-for-the-tests"
BEARER = {"Authorization": f"Bearer {TOKEN}"}


def ask(endpoint, path, request=None, headers=None):
    """POST `request`, or send a GET if it is None. Return the status and the JSON body."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", endpoint.port, timeout=HANG_S)) as connection:
        method, body = ("GET", None) if request is None else ("POST", json.dumps(request))
        connection.request(method, path, body, {"Content-Type": "application/json", **(headers or {})})
        response = connection.getresponse()
        return response.status, json.loads(response.read())

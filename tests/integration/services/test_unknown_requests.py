"""A leader that does not know a request, as happens beside an older release, says so and names the remedy."""

import contextlib

import pytest
from tests.harness.timing import STABLE

import tenure
from tenure._services.locks import revocation


@pytest.mark.parametrize("way", ["member", "worker", "client"])
def test_revocation_that_the_leader_does_not_know_advises_an_upgrade(tmp_path, monkeypatch, way):
    request_for = revocation.request_for

    def of_unknown_kind(*arguments):
        request = request_for(*arguments)
        return request[:1] + b"\x7f" + request[2:]

    monkeypatch.setattr(revocation, "request_for", of_unknown_kind)
    with contextlib.ExitStack() as stack:
        store = stack.enter_context(tenure.open(tmp_path, shared=way == "worker", redis="127.0.0.1:0", config=STABLE))
        if way == "client":
            store = stack.enter_context(tenure.connect(store.engine.redis_address))
        with pytest.raises(tenure.TenureError, match=r"does not recognize the request.* older release, upgrade it"):
            store.lock("export").revoke(1)

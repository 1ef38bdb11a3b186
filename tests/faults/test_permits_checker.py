"""The soak tests' checker detects bugs injected into semaphores and revocation."""

import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.harness.waiting import wait_until
from tests.soak.permits import check_permits, use_permits

from tenure._api.codec import locks
from tenure._services.locks import permit_acquirer, revocation
from tenure._services.locks.renewals import renewals
from tenure.testing import Sandbox


def forget_a_holder(monkeypatch):
    new_permit = permit_acquirer.new_permit
    monkeypatch.setattr(permit_acquirer, "new_permit", lambda queue, size, entry: new_permit(queue, size + 1, entry))


def revoke_with(monkeypatch, kind):
    def request_for(name, token, force):
        found = (one.request(kind) for one in dict(renewals().acquisitions) if one.token == token)
        return next(found, locks.encode(locks.RENEW, name, 0))

    monkeypatch.setattr(revocation, "request_for", request_for)


@pytest.mark.parametrize(
    ("plant", "revoked_share", "complaint"),
    [
        (forget_a_holder, 0, "semaphore had a holder too many"),
        (lambda monkeypatch: revoke_with(monkeypatch, locks.RELEASE), 1, "had a holder too many"),
        (lambda monkeypatch: revoke_with(monkeypatch, locks.RENEW), 1, "was revoked"),
    ],
    ids=["a holder is not counted", "a revocation ends the TTL", "a revocation is ignored"],
)
def test_checker_detects_injected_semaphore_bug(tmp_path, monkeypatch, plant, revoked_share, complaint):
    plant(monkeypatch)
    store, over = Sandbox().store, threading.Event()
    with ThreadPoolExecutor(6) as pool:
        loads = [pool.submit(use_permits, store, tmp_path, f"w{n}", over.is_set, revoked_share) for n in range(6)]
        try:
            wait_until(lambda: any(complaint in one for one in check_permits(tmp_path, Counter())), complaint)
        finally:
            over.set()
    for load in loads:
        load.result()

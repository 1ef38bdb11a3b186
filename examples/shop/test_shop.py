"""`pytest.ini` enables the sandbox, so each test gets an empty in-memory store and `data/` is never opened."""

from datetime import timedelta

import pytest
from app import app, flags, store
from fastapi.testclient import TestClient


@pytest.fixture
def client():
    with TestClient(app) as client:
        client.post("/stock/tea", params={"count": 20})
        yield client


def test_the_last_item_is_sold_once(client):
    client.post("/stock/cup", params={"count": 1})
    assert client.post("/orders/cup").json() == 1
    assert client.post("/orders/cup").status_code == 409
    assert client.get("/stock/cup").json() == 0


def test_a_flag_closes_the_shop(client, tenure_sandbox):
    tenure_sandbox.override(flags, is_open=False)
    assert client.post("/orders/tea").status_code == 503


def test_orders_are_rate_limited(client, tenure_sandbox):
    answers = [client.post("/orders/tea") for _ in range(11)]
    assert [one.status_code for one in answers] == [200] * 10 + [429]
    tenure_sandbox.advance(int(answers[-1].headers["Retry-After"]))
    assert client.post("/orders/tea").status_code == 200


def test_coupon_is_single_use_and_expires_after_a_day(client, tenure_sandbox):
    client.post("/coupons/early")
    client.post("/coupons/late")
    assert [client.post("/orders/tea?coupon=early").status_code for _ in range(2)] == [200, 410]
    tenure_sandbox.advance(timedelta(days=1))
    assert client.post("/orders/tea?coupon=late").status_code == 410


def test_report_is_written_every_night(client, tenure_sandbox):
    client.post("/orders/tea")
    tenure_sandbox.advance(timedelta(days=2))
    assert [report for _, report in store.json.items("reports/")] == [{"orders": 1}] * 2


def test_report_job_can_be_run_on_demand(tenure_sandbox):
    tenure_sandbox.run_job("report")
    assert [report for _, report in store.json.items("reports/")] == [{"orders": 0}]


def test_orders_fail_with_503_during_an_outage(client, tenure_sandbox):
    with tenure_sandbox.unavailable():
        assert client.post("/orders/tea").status_code == 503
        assert client.get("/ready").status_code == 503
    assert client.get("/stock/tea").json() == 20

"""Jobs, settings, rate limits and locks on the admin page and in /metrics, for members and other stores."""

import dataclasses
import enum
import json
import os
import socket
import threading
import time
import urllib.request
from datetime import timedelta
from typing import Literal

import pytest
from click.testing import CliRunner
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.cli.processes import NO_ANSWER
from tests.integration.cli.processes import tenure as tenure_command
from tests.integration.services.runs import run_here

import tenure
import tenure.admin
from tenure._api.monitor import Metric, Overview
from tenure._observation import service as observed
from tenure._services.limits import refusals as limit_refusals
from tenure._services.schedules import scheduler as schedules
from tenure._services.schedules.records import Record
from tenure._services.settings import catalog as settings_catalog
from tenure._services.settings.fields import describe_fields
from tenure.cli.app import app
from tenure.errors import InvalidArgument

from .endpoints import BEARER, TOKEN, ask

RARELY = timedelta(days=20_000)
NEXT_RUN = 2 * RARELY.total_seconds()


class Theme(enum.Enum):
    LIGHT = "light"
    DARK = "dark"


@dataclasses.dataclass
class Shop:
    beta: bool = False
    size: int = 20
    theme: Theme = Theme.LIGHT
    tags: list[str] = dataclasses.field(default_factory=lambda: ["new"])


@pytest.fixture(autouse=True)
def impatient(monkeypatch):
    monkeypatch.setattr(schedules, "REQUEST_POLL_S", 0.05)


@pytest.fixture
def service(member):
    """The application's store, separate from the one that serves the page."""
    with tenure.connect(member.engine.redis_address, timeout=HANG_S) as store:
        yield store


@pytest.fixture(params=["member", "connect"])
def endpoint(request, member, monkeypatch):
    monkeypatch.setattr("tenure._observation.store_report.PROBE_S", HANG_S)
    monkeypatch.setattr("tenure._observation.store_report.INSPECTION_TIMEOUT_S", HANG_S)
    with (
        tenure.connect(member.engine.redis_address, timeout=HANG_S) as connected,
        tenure.admin.serve(member if request.param == "member" else connected, token=TOKEN) as serving,
    ):
        yield serving


def listed(endpoint, part):
    return ask(endpoint, "/page/service", {}, BEARER)[1][part]


def settings_of(endpoint):
    return {one["name"]: one for one in listed(endpoint, "settings")}


def headline(endpoint, headers=BEARER):
    return ask(endpoint, "/page/group", headers=headers)[1]["headline"]


def metrics_text(endpoint):
    with urllib.request.urlopen(f"http://127.0.0.1:{endpoint.port}/metrics", timeout=HANG_S) as response:
        return response.read().decode()


def metrics(endpoint):
    lines = (line.rsplit(" ", 1) for line in metrics_text(endpoint).splitlines() if not line.startswith("#"))
    return {name: float(value) for name, value in lines}


def test_headline_shows_a_failed_job_until_a_manual_run_succeeds(service, endpoint):
    may_end = threading.Event()

    @service.every(RARELY, name="invoices")
    def invoices():
        if "mended" not in service:
            raise ValueError("private\n")
        assert may_end.wait(30)

    assert headline(endpoint) is None
    with pytest.raises(ValueError):
        run_here(invoices)
    (row,) = listed(endpoint, "schedules")
    assert (row["state"], row["error"], row["next_run"]) == ("failed", r"ValueError: private\n", NEXT_RUN)
    assert row["last_run"] == pytest.approx(time.time(), abs=60)
    assert headline(endpoint, None) == "The job invoices has failed"
    for path in ("/status", "/page/group"):
        assert "private" in json.dumps(ask(endpoint, path, headers=BEARER))
        assert "private" not in json.dumps(ask(endpoint, path))
    found = metrics(endpoint)
    assert found['tenure_job_failing{schedule="invoices"}'] == 1
    assert found['tenure_job_next_run_timestamp_seconds{schedule="invoices"}'] == NEXT_RUN
    assert 'tenure_job_last_success_timestamp_seconds{schedule="invoices"}' not in found

    service["mended"] = b""
    assert ask(endpoint, "/page/run", {"id": b"unknown".hex()}, BEARER)[0] == 404
    assert ask(endpoint, "/page/run", {"id": row["id"]}, BEARER)[0] == 200
    row = wait_until(
        lambda: (row := listed(endpoint, "schedules")[0])["state"] == "running" and row, "the run", ignoring=NO_ANSWER
    )
    assert row["process"] == {"host": socket.gethostname(), "pid": os.getpid()}
    assert headline(endpoint) == "The job invoices has failed"
    assert metrics(endpoint)['tenure_job_running{schedule="invoices"}'] == 1
    time.sleep(0.05)
    may_end.set()
    wait_until(lambda: headline(endpoint) is None, "the success", ignoring=NO_ANSWER)
    found = metrics(endpoint)
    assert found['tenure_job_failures_total{schedule="invoices"}'] == 1
    assert found['tenure_job_last_success_timestamp_seconds{schedule="invoices"}'] == pytest.approx(time.time(), abs=60)
    assert 0.05 <= found['tenure_job_last_duration_seconds{schedule="invoices"}'] < 60


def test_job_that_starts_during_a_page_request_is_listed_with_its_process(service, monkeypatch):
    has_begun, may_end = threading.Event(), threading.Event()
    read_rows = observed.schedule_rows

    @service.every(RARELY, name="invoices")
    def invoices():
        has_begun.set()
        assert may_end.wait(HANG_S)

    def begin_and_read(*arguments, **named):
        invoices.run_now()
        assert has_begun.wait(HANG_S)
        return read_rows(*arguments, **named)

    with tenure.admin.serve(service, token=TOKEN) as endpoint:
        monkeypatch.setattr("tenure.admin.page_groups.INSPECT_TIMEOUT_S", HANG_S)
        monkeypatch.setattr(observed, "schedule_rows", begin_and_read)
        try:
            (row,) = listed(endpoint, "schedules")
        finally:
            monkeypatch.setattr(observed, "schedule_rows", read_rows)
            may_end.set()
    assert (row["state"], row["process"]) == ("running", {"host": socket.gethostname(), "pid": os.getpid()})


def test_status_lists_failed_and_late_jobs_and_tolerates_malformed_records(member):
    member["tenure:schedule:late"] = Record(1, "done", 1, 1, None, "03:00", "UTC").encode()
    member["tenure:schedule:old"] = b'{"due_ms": 1, "state": "failed", "attempt": 1, "token": 1, "error": "\\u001b[2J"}'
    member[b'tenure:schedule:"odd\\\xff'] = Record(1, [], 1, 1, {"a": 1}, ["x"], 7).encode()
    member["tenure:schedule:damaged"] = b"{"
    with tenure.admin.serve(member) as endpoint:
        output = CliRunner().invoke(app, ["status", f"127.0.0.1:{endpoint.port}"], catch_exceptions=False).output
        assert "\njob old: its last run has failed: \\x1b[2J\n" in output
        assert "\njob late: no process has started its next run" in output
        assert metrics(endpoint)[r'tenure_job_running{schedule="\"odd\\\\xff"}'] == 0
        assert ask(endpoint, "/page/run", {"id": b"late".hex()})[0] == 403


def test_status_prints_its_column_legend_to_stderr(member):
    with tenure.admin.serve(member) as endpoint:
        done = tenure_command("status", f"127.0.0.1:{endpoint.port}")
    heading, _, row = done.stdout.strip().splitlines()
    assert "leader" in row
    explained = [line.split()[0] for line in done.stderr.strip().splitlines()]
    assert explained == [name for name in heading.split() if name not in ("member", "keys", "up")]


def test_admin_page_lists_and_edits_settings(service, endpoint):
    shop = service.settings("shop/", Shop)
    service.set("shop/beta", b"ture", ex=1000)
    rows = wait_until(
        lambda: len(rows := settings_of(endpoint)) == 4 and rows["shop/beta"]["error"] and rows,
        "all",
        ignoring=NO_ANSWER,
    )
    assert [(name, one["type"], one["default"], one["choices"], one["value"]) for name, one in rows.items()] == [
        ("shop/beta", "bool", "false", ["true", "false"], "ture"),
        ("shop/size", "int", "20", [], None),
        ("shop/tags", "list[str]", '["new"]', [], None),
        ("shop/theme", "Theme", '"light"', ['"light"', '"dark"'], None),
    ]
    assert rows["shop/beta"]["error"].endswith("expected true or false, not str")
    assert (headline(endpoint), headline(endpoint, None)) == (
        "The setting shop/beta is invalid",
        "A setting is invalid",
    )
    assert len(service) == 1

    def edit(row, value):
        return ask(endpoint, "/page/setting", {"id": row["id"], "digest": row["digest"], "value": value}, BEARER)[0]

    assert (edit(rows["shop/beta"], "true"), edit(rows["shop/size"], "50")) == (200, 200)
    wait_until(
        lambda: (shop.beta, shop.size, headline(endpoint)) == (True, 50, None),
        "the service follows",
        ignoring=NO_ANSWER,
    )
    assert service.ttl("shop/beta") < 1010
    assert [edit(rows[name], value) for name in ("shop/beta", "shop/size") for value in ("1", None)] == [409] * 4
    assert edit(settings_of(endpoint)["shop/size"], None) == 200
    assert service.get_many(["shop/beta", "shop/size"]) == [b"true", None]
    assert edit({"id": b"other".hex(), "digest": None}, "1") == 404
    for wrong in ({"id": rows["shop/size"]["id"]}, {"id": rows["shop/size"]["id"], "value": 1}, {"id": 1, "value": ""}):
        assert ask(endpoint, "/page/setting", wrong, BEARER)[0] == 400


def test_settings_catalog_is_rewritten_only_when_a_default_changes(member, service, monkeypatch):
    def model(default):
        return dataclasses.make_dataclass("Model", [("size", int, default)])

    def declare(default):
        count = len(reviews)
        with tenure.connect(member.engine.redis_address, timeout=HANG_S) as store:
            store.settings("a/", model(default))
            wait_until(lambda: len(reviews) > count, "its review", ignoring=NO_ANSWER)
        return member.snapshot().version, settings_of(endpoint)["a/size"]["default"]

    async def noted(*arguments):
        reviews.append(await review(*arguments))

    reviews, review = [], settings_catalog.refresh_notices
    monkeypatch.setattr(settings_catalog, "refresh_notices", noted)
    with tenure.admin.serve(member, token=TOKEN) as endpoint:
        first, second, third = declare(1), declare(1), declare(2)
    assert first == second == (first[0], "1")
    assert third[1] == "2"


def test_admin_page_hides_secrets_but_allows_replacing_them(member, service, endpoint):
    pydantic = pytest.importorskip("pydantic")
    login = pydantic.create_model("Login", password=(pydantic.SecretStr, ...))
    model = pydantic.create_model("Model", key=(pydantic.SecretStr, "private"), logins=(list[login], []), size=(int, 1))
    service.json.set_many({"app/key": "private 1", "app/logins": [{"password": "private 2"}], "app/size": 7})
    service.settings("app/", model)
    rows = wait_until(lambda: len(rows := settings_of(endpoint)) == 3 and rows, "all", ignoring=NO_ANSWER)
    assert [one["value"] for one in rows.values()] == ["**********", '[{"password": "**********"}]', "7"]
    assert rows["app/key"]["digest"] == rows["app/logins"]["digest"]
    assert "private" not in json.dumps([rows, ask(endpoint, "/page/keys", {}, BEARER)[:2]])
    change = {"id": rows["app/key"]["id"], "digest": rows["app/key"]["digest"], "value": "new"}
    assert ask(endpoint, "/page/setting", change, BEARER)[0] == 200
    assert member["app/key"] == b"new"


def test_a_pydantic_model_is_described_without_its_secrets():
    pydantic = pytest.importorskip("pydantic")
    model = pydantic.create_model(
        "Model",
        key=(pydantic.SecretStr, pydantic.SecretStr("private")),
        size=(int | None, pydantic.Field(alias="page-size")),
        mode=(Literal["a", 1], "a"),
        long=(str, "é" * 5000),
    )
    fields = describe_fields(model)
    assert fields["key"][:4] == ("SecretStr", '"**********"', (), True)
    assert fields["page-size"][:4] == ("int | None", None, (), False)
    assert fields["mode"][:4] == ("choice", '"a"', ('"a"', "1"), False)
    assert json.loads(fields["long"].encode().partition(b"\n")[2])["default"].startswith('"éé')


def test_exceeded_rate_limits_and_lock_holders_are_listed(service, endpoint):
    assert [bool(service.limit("login:ada", 1, per=60)) for _ in range(3)] == [True, False, False]
    assert [bool(service.limit("export", 1, per=3600, exact=True)) for _ in range(2)] == [True, False]
    assert service.limit("search", 1, per=60)
    limits = wait_until(lambda: len(found := listed(endpoint, "limits")) == 2 and found, "both", ignoring=NO_ANSWER)
    assert {(one["key"], one["limit"], one["per_s"]) for one in limits} == {("login:ada", 1, 60), ("export", 1, 3600)}
    with service.elected("boss"):
        assert metrics(endpoint)["tenure_lock_oldest_seconds"] == 0
        with service.lock("nightly") as lock:
            time.sleep(0.05)
            one, found = listed(endpoint, "locks")[1], metrics(endpoint)
    assert (one["name"], one["host"], one["pid"], one["token"]) == (
        "nightly",
        socket.gethostname(),
        os.getpid(),
        lock.token,
    )
    assert (found["tenure_limits_refusing"], found["tenure_locks_held"]) == (2, 2)
    assert 0.04 < found["tenure_lock_oldest_seconds"] < 60


def test_number_of_reported_rate_limited_keys_is_capped(member):
    with tenure.admin.serve(member, token=TOKEN) as endpoint:
        assert not any(member.limit(f"client:{number}", 0, per=60) for number in range(1000))
        wait_until(
            lambda: listed(endpoint, "pages")["limits"]["total"] >= limit_refusals.MAX_NOTICES_PER_PERIOD,
            "the notices",
            ignoring=NO_ANSWER,
        )
        assert listed(endpoint, "pages")["limits"]["total"] == limit_refusals.MAX_NOTICES_PER_PERIOD


def test_remote_store_endpoint_reports_backend_status_metrics_and_outages(member, service, monkeypatch):
    address = member.engine.redis_address
    with tenure.admin.serve(service) as endpoint:
        assert ask(endpoint, "/page/group")[1]["store"]["facts"] == [["Members", address], ["Asks", address]]
        assert ask(endpoint, "/page/service", {})[1]["has_keys"] is False
        assert (ask(endpoint, "/health")[0], ask(endpoint, "/page/keys", {})[0]) == (200, 501)
        assert ask(endpoint, "/v1/members")[0] == 404
        assert ask(endpoint, "/page/service", {}, {"Host": "rebound.test"})[0] == 403
        assert ask(endpoint, "/page/setting", {})[0] == 403
        monitor = type(service._backend.monitor)
        monkeypatch.setattr(monitor, "overview", lambda _: Overview("Behind", [("Rows", "7")], True))
        monkeypatch.setattr(monitor, "metrics", lambda _: [Metric("rows_total", "counter", "rows", 7)])
        assert "# TYPE tenure_rows_total counter\ntenure_rows_total 7\n" in metrics_text(endpoint)
        assert metrics(endpoint)["tenure_reachable"] == 1

        monkeypatch.setattr("tenure._observation.store_report.PROBE_S", 0.1)
        member.close()
        store = ask(endpoint, "/page/group")[1]["store"]
        assert (store["headline"], store["facts"], store["needs_attention"]) == ("Behind", [["Rows", "7"]], True)
        assert "no member could be reached" in store["error"]
        assert (ask(endpoint, "/health")[0], metrics(endpoint)["tenure_reachable"]) == (503, 0)


def test_remote_store_endpoint_enforces_admin_token_requirements(service):
    for arguments, named in (({"address": "0.0.0.0:0"}, "admin_token"), ({"token": "short"}, "admin_token")):
        with pytest.raises(InvalidArgument, match=named):
            tenure.admin.serve(service, **arguments)


def test_shared_store_endpoint_lists_keys_and_toggles_flags(tmp_path):
    with tenure.open(tmp_path, shared=True) as store, tenure.admin.serve(store, token=TOKEN) as endpoint:
        store["flag"] = b"true"
        assert listed(endpoint, "has_keys")
        flag = ask(endpoint, "/page/keys", {}, BEARER)[1]["keys"][0]["flag"]
        assert ask(endpoint, "/page/flag", {"key": flag["key"], "expected": flag["value"]}, BEARER)[0] == 200
        assert store["flag"] == b"false"
        assert str(store.holder_pid) in ask(endpoint, "/page/group")[1]["store"]["facts"][0][1]

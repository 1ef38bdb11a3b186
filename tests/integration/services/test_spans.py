"""OpenTelemetry spans for remote calls, lock waits and scheduled runs."""

import asyncio
import dataclasses
from datetime import timedelta

import pytest
from tests.harness.timing import STABLE
from tests.harness.waiting import wait_until

import tenure
from tenure._api import tracing
from tenure._services.schedules import runner as schedule_runner
from tenure.errors import InvalidArgument, LockHeld

sdk = pytest.importorskip("opentelemetry.sdk.trace")
from opentelemetry import trace  # noqa: E402
from opentelemetry.sdk.trace.export import SimpleSpanProcessor  # noqa: E402
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter  # noqa: E402


class Recorder(InMemorySpanExporter):
    def take(self):
        found = self.get_finished_spans()
        self.clear()
        return found

    def names(self):
        return [one.name.removeprefix("tenure ") for one in self.take()]


@pytest.fixture
def recorder(monkeypatch):
    """Record spans through a patched provider; `set_tracer_provider` is irreversible."""
    provider, exporter = sdk.TracerProvider(shutdown_on_exit=False), Recorder()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(trace, "_TRACER_PROVIDER", provider)
    return exporter


def test_write_span_is_a_child_of_the_callers_span_and_omits_keys(store, recorder):
    async def write():
        with trace.get_tracer("test").start_as_current_span("request"):
            store["private"] = b"private"
            await store.aio.set_many({b"%d" % number: b"" for number in range(200)})
            with pytest.raises(InvalidArgument):
                store.increment("private")

    asyncio.run(write())
    *calls, request = recorder.take()
    assert [one.name for one in calls] == ["tenure SET", "tenure MSET", "tenure INCRBY"]
    assert {(one.parent.span_id, one.kind) for one in calls} == {(request.context.span_id, trace.SpanKind.CLIENT)}
    assert dict(calls[0].attributes) == {"db.system.name": "tenure", "db.operation.name": "SET"}
    assert not any("private" in one.to_json() for one in calls)


def test_local_reads_and_background_work_create_no_spans(tmp_path, recorder):
    with tenure.open(tmp_path, config=STABLE) as store:
        store.engine.wait_for_leader()
        store["a/size"] = b"2"
        wait_until(store.coordinator.try_local_read, "the lease")
        recorder.clear()
        settings = store.settings("a/", dataclasses.make_dataclass("Model", [("size", int, 1)]))
        assert (store["a/size"], settings.size, store.get_many(["b"]), len(list(store.items()))) == (b"2", 2, [None], 1)
        assert asyncio.run(store.aio.get("a/size", max_age=60)) == b"2"
        assert all(store.limit("a", 1000, per=60, exact=False) for _ in range(5))
    assert recorder.names() == []


def test_remote_read_creates_a_span(cluster, connect, recorder):
    for store in (cluster.followers[0], connect()):
        store.get("a")
        asyncio.run(store.aio.get_many(["a"]))
        asyncio.run(store.aio.get("a"))
        store.run(lambda transaction: transaction.set("a", b""))
        store.limit("a", 1, per=0.001)
        names = recorder.names()
        assert names[:3] + names[-2:] == ["GET", "MGET", "GET", "commit", "limit"]
        assert names[3:-2] in (["snapshot"], ["TENURE.READ"])


def test_lock_wait_creates_one_span(connect, recorder):
    async def wait():
        async with connect().aio.lock("report", timeout=0.1):
            pass

    with connect().lock("report"), pytest.raises(LockHeld):
        asyncio.run(wait())
    taken, refused, released = recorder.take()
    assert [one.name for one in (taken, refused, released)] == ["tenure lock", "tenure lock", "tenure release"]
    assert (taken.status.is_ok, refused.status.is_ok) == (True, False)
    assert (refused.attributes["tenure.lock.name"], refused.attributes["error.type"]) == ("report", "LockHeld")
    assert refused.end_time - refused.start_time >= 0.09e9


def test_scheduled_async_job_starts_its_own_trace(connect, recorder, monkeypatch):
    monkeypatch.setattr(schedule_runner, "SETTLING_S", 0)

    async def serve(store):
        async with store:
            has_run = asyncio.Event()

            @store.aio.every(timedelta(seconds=0.1), name="cleanup")
            async def job():
                job.stop()
                await store.aio.delete("drafts")
                has_run.set()
                raise ValueError("no drafts")

            await has_run.wait()

    asyncio.run(serve(connect()))
    call, run = recorder.take()
    assert (call.name, call.parent.span_id) == ("tenure DEL", run.context.span_id)
    assert (run.name, run.parent, run.attributes["tenure.schedule.attempt"]) == ("tenure run cleanup", None, 1)
    assert run.status.description == "ValueError: no drafts"


def test_tracing_is_off_without_a_provider_or_when_disabled(request, monkeypatch):
    assert tracing.tracer() is None
    monkeypatch.setenv("OTEL_PYTHON_DISABLED_INSTRUMENTATIONS", "redis, tenure")
    request.getfixturevalue("recorder")
    assert tracing.tracer() is None


def test_the_provider_is_looked_up_again_only_when_it_has_changed(store, request, monkeypatch):
    store["key"] = b"1"
    with monkeypatch.context() as patched:
        patched.setattr(trace, "get_tracer_provider", pytest.fail)
        store["key"] = b"2"
        asyncio.run(store.aio.set("key", b"3"))
    recorder = request.getfixturevalue("recorder")
    store["key"] = b"4"
    assert recorder.names() == ["SET"]


def test_spans_do_not_depend_on_the_name_of_opentelemetrys_private_variable(store, request, monkeypatch):
    monkeypatch.setattr(tracing, "PROVIDER_VARIABLE", "_RENAMED")
    monkeypatch.setattr(tracing, "untraced", tracing.UNKNOWN)
    store["key"] = b"1"
    recorder = request.getfixturevalue("recorder")
    store["key"] = b"2"
    assert recorder.names() == ["SET"]

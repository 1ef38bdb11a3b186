"""The sandbox's test controls. `store/test_calls.py` checks that its store behaves like a real one."""

import asyncio
import enum
import multiprocessing
import threading
import time
from dataclasses import dataclass, make_dataclass
from datetime import timedelta

import pytest
from tests.harness.speed import took_less
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.store.ways import plain_sandbox

import tenure
from tenure._services.settings.secrets import mark_name
from tenure.errors import InvalidArgument, LockHeld, Timeout, TooLarge
from tenure.testing import Sandbox


class Colour(enum.Enum):
    RED = "red"
    BLUE = "blue"


@dataclass(frozen=True)
class Flags:
    beta: bool = False
    colour: Colour = Colour.RED
    countries: frozenset[str] = frozenset()


@pytest.fixture(scope="module", params=[Sandbox, plain_sandbox], ids=["compiled", "plain"])
def made(request):
    return request.param()  # `tenure.testing.sandbox()` would stop this process from opening real stores


@pytest.fixture
def sandbox(made):
    made.reset()
    yield made
    made.reset()


@pytest.fixture
def store(sandbox):
    return sandbox.store


@pytest.mark.speed
def test_reset_clears_all_state_within_milliseconds(sandbox, store):
    flags, took = store.settings("flags/", Flags), []
    for _ in range(20):
        sandbox.override(flags, beta=True)
        assert store.increment("visits") == 1
        assert store.limit("login", 1, per=10**6)
        store.lock("leaked", timeout=0, ttl=1000).acquire()
        sandbox.advance(3600)
        store.close()
        began = time.perf_counter()
        sandbox.reset()
        took.append(time.perf_counter() - began)
        assert (flags.beta, list(store.keys())) == (False, [])
    assert abs(sandbox.now.timestamp() - time.time()) < 1800
    took_less(min(took), 0.005)


def test_reset_releases_other_threads_locks_and_keeps_watches_open(sandbox, store):
    holds, ends = threading.Event(), threading.Event()

    def hold():
        with store.lock("a", ttl=1000):
            holds.set()
            ends.wait(HANG_S)

    (thread := threading.Thread(target=hold)).start()
    with store.watch("k") as changes:
        store["k"] = b"1"
        holds.wait(HANG_S)
        sandbox.reset()
        with store.lock("a", timeout=0):
            ends.set()
        assert [changes.next(HANG_S).value for _ in range(2)] == [b"1", None]
    thread.join()


def test_reset_does_not_age_the_store_until_the_mark_of_a_secret_expires(sandbox, store):
    pydantic = pytest.importorskip("pydantic")
    store.settings("mail/", pydantic.create_model("Mail", password=(pydantic.SecretStr, "unset")), timeout=HANG_S)

    def is_marked():
        return mark_name(b"mail/password") in [name for name, _, _ in store._backend.query([b"TENURE.LOCKS"], None)]

    wait_until(is_marked)
    sandbox.reset()
    assert is_marked()


def test_override_accepts_typed_values_and_rejects_invalid_ones(sandbox, store):
    flags = store.settings("flags/", Flags)
    sandbox.override(flags, beta=True, colour=Colour.BLUE, countries={"de"})
    assert (flags.beta, flags.colour, flags.countries) == (True, Colour.BLUE, {"de"})
    with pytest.raises(InvalidArgument, match="betta: Flags has no such field"):
        sandbox.override(flags, betta=True)
    with pytest.raises(InvalidArgument, match="beta: expected true or false"):
        sandbox.override(flags, beta="yes")


@pytest.mark.parametrize("strict", [False, True])
@pytest.mark.parametrize("resets_first", [False, True])
def test_reset_undoes_override_of_a_field_without_a_default(sandbox, store, strict, resets_first):
    model = make_dataclass("Seeded", [("region", str), ("beta", bool, False)])
    store["seeded/region"] = b"eu"
    settings = store.settings("seeded/", model, strict=strict)
    if resets_first:
        sandbox.reset()
    for region in ("us", "jp"):
        sandbox.override(settings, region=region, beta=True)
        assert settings == model(region, True)
        sandbox.reset()
        assert (settings, list(store.keys())) == (model("eu"), [])
    sandbox.override(settings, beta=True, **({"region": "eu"} if strict else {}))
    assert settings == model("eu", True)


def test_override_finds_the_alias_of_a_pydantic_field(sandbox, store):
    pydantic = pytest.importorskip("pydantic")
    model = pydantic.create_model("Model", max_items=(int, pydantic.Field(1, alias="maxItems")))
    settings = store.settings("model/", model)
    sandbox.override(settings, max_items=5)
    assert (settings.max_items, store["model/maxItems"]) == (5, b"5")


def test_advancing_the_clock_expires_keys_and_notifies_watches(sandbox, store):
    store.set("session", b"1", ex=3600)
    with store.watch("session") as changes:
        sandbox.advance(timedelta(minutes=50))
        assert 600 - HANG_S < store.ttl("session") <= 600
        sandbox.advance(600)
        assert (store.get("session"), changes.next(HANG_S).value) == (None, None)
    with pytest.raises(InvalidArgument, match="cannot move backwards"):
        sandbox.advance(-1)


@pytest.mark.parametrize("sliding", [False, True])
@pytest.mark.parametrize("limit", [3, 40])
def test_rate_limits_are_exact_and_use_the_sandbox_clock(sandbox, store, limit, sliding):
    def ask():
        return store.limit("login", limit, per=86_400, sliding=sliding)

    assert sum(bool(ask()) for _ in range(2 * limit)) == limit
    sandbox.advance(ask().retry_after - 60)
    assert not ask()
    sandbox.advance(61)
    assert ask()


def test_lock_survives_clock_advance_and_waiters_acquire_in_order(sandbox, store):
    order = []

    async def wait(number):
        async with store.aio.lock("a"):
            order.append(number)

    async def contend():
        async with store.aio.lock("a", ttl=HANG_S) as lock:
            sandbox.advance(86_400)
            assert (await lock.owner()).token == lock.token
            with pytest.raises(LockHeld):
                await store.aio.lock("a", timeout=0.02).acquire()
            waiters = [asyncio.create_task(wait(number)) for number in range(4)]
            await asyncio.sleep(0.02)
            waiters[1].cancel()
        await asyncio.gather(*waiters, return_exceptions=True)

    asyncio.run(contend())
    assert order == [0, 2, 3]


def test_advancing_the_clock_runs_due_jobs_in_order(sandbox, store):
    runs = []
    sandbox.advance(86_400 - sandbox.now.timestamp() % 86_400 + 60)  # shortly after midnight
    store.set("offer", b"1", ex=4 * 3600)

    def note(run):
        assert 0 <= (sandbox.now - run.due).total_seconds() + 0.002 < 60
        runs.append((run.due.hour, "offer" in store))

    nightly = store.every("03:00", name="nightly")(note)
    store.every(timedelta(hours=8), name="often")(note)
    store.every(1, name="idle", take_part=False)(note)
    sandbox.advance(timedelta(days=1, hours=4))
    assert runs == [(3, True), (8, False), (16, False), (0, False), (3, False)]
    assert (nightly.last_run().state, nightly.next_run() - nightly.last_run().due) == ("done", timedelta(days=1))
    sandbox.reset()
    sandbox.advance(timedelta(days=1))
    assert (len(runs), nightly.last_run()) == (5, None)  # the reset stopped the schedules


def test_run_job_returns_the_result_or_raises_the_jobs_error(sandbox, store, caplog):
    @store.every("@daily", name="report", take_part=False)
    def report():
        return threading.get_ident(), 10 // int(store["divisor"])

    store["divisor"] = b"2"
    assert sandbox.run_job("report") == (threading.get_ident(), 5)
    store["divisor"] = b"0"
    with pytest.raises(ZeroDivisionError):
        sandbox.run_job(report)
    assert (report.last_run().state, report.last_run().error[:17]) == ("failed", "ZeroDivisionError")
    report.run_now()
    assert "schedule 'report': the run failed" in caplog.text
    with pytest.raises(InvalidArgument, match="no schedule is named 'other'"):
        sandbox.run_job("other")


def test_async_job_runs_on_the_loop_that_declared_it(sandbox, store):
    loops = []

    async def job():
        loops.append(asyncio.get_running_loop())

    async def application():
        store.aio.every(3600, name="job")(job)
        with pytest.raises(InvalidArgument, match="advance_async"):
            sandbox.run_job("job")
        await sandbox.run_job_async("job")
        await sandbox.advance_async(3600)
        assert loops == [asyncio.get_running_loop()] * 2

    asyncio.run(application())
    sandbox.advance(3600)
    assert len(loops) == 2  # the job's event loop is closed
    store.every(3600, name="job")(job)
    sandbox.advance(3600)
    assert len(loops) == 3


def test_simulated_outage_fails_calls_immediately_but_keeps_settings(sandbox, store):
    flags = store.settings("flags/", Flags)
    sandbox.override(flags, beta=True)
    calls = [
        lambda: store.get("a"),
        lambda: store.increment("a"),
        lambda: store.limit("a", 100, per=1),
        lambda: store.lock("a").acquire(),
        lambda: asyncio.run(store.aio.set("a", b"1")),
    ]
    with sandbox.unavailable():
        for call in calls:
            with pytest.raises(Timeout, match="this test is simulating an outage"):
                call()
        assert (store.is_ready(), flags.beta) == (False, True)
    assert (store.is_ready(), store.get("a")) == (True, None)


def test_sandbox_enforces_the_value_size_limit(store):
    large = bytes(tenure.Config().max_unit_bytes + 1)
    with pytest.raises(TooLarge):
        store["a"] = large
    with pytest.raises(TooLarge):
        store.run(lambda transaction: transaction.set("a", large))


def test_a_forked_worker_has_a_store_of_its_own(sandbox, store):
    flags = store.settings("flags/", Flags)
    sandbox.override(flags, beta=True)

    def work():
        sandbox.reset()
        assert (flags.beta, store.increment("a")) == (False, 1)
        sandbox.override(flags, beta=True)
        assert flags.beta

    (child := multiprocessing.get_context("fork").Process(target=work)).start()
    child.join(HANG_S)
    assert (child.exitcode, store.get("a")) == (0, None)


def test_override_sets_a_field_or_raises_and_changes_nothing(sandbox, store):
    pydantic = pytest.importorskip("pydantic")

    class Login(pydantic.BaseModel):
        password: pydantic.SecretStr = pydantic.Field(validation_alias="pass")

    class Model(pydantic.BaseModel):
        beta: bool = pydantic.Field(False, validation_alias=pydantic.AliasChoices("is-beta", "b"))
        deep: int = pydantic.Field(0, validation_alias=pydantic.AliasPath("outer", 0))
        logins: list[Login] = pydantic.Field([])
        wait: timedelta = timedelta(0)
        title: str = ""
        seats: int = 1

        @pydantic.model_validator(mode="after")
        def check(self):
            if self.seats > 1 and not self.beta:
                raise ValueError("only the beta has more seats")
            return self

    settings = store.settings("strict/", Model)
    for name, value in {"seats": 2, "deep": 1, "title": None, "check": 1}.items():
        with pytest.raises(InvalidArgument, match=f"^{name}: "):
            sandbox.override(settings, **{name: value}, wait=timedelta(1))
        assert (settings, list(store.keys())) == (Model(), [])
    values = {"beta": True, "seats": 2, "logins": [Login(**{"pass": "word"})], "wait": timedelta(1.5)}
    sandbox.override(settings, **values)
    assert {name: getattr(settings, name) for name in values} == values

"""Scheduled jobs that depend on an ASGI lifespan, under each way of starting and stopping uvicorn."""

import json
import signal
from collections import Counter

import pytest
from tests.harness.ports import free_port
from tests.harness.product_timeouts import LENGTHEN
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.frameworks.instances import Processes
from tests.integration.hosts.table import Host

import tenure

pytestmark = pytest.mark.uninstrumented

PREPARATION = f"{LENGTHEN}; pkgutil.resolve_name('tenure._services.schedules.runner').SETTLING_S = 0"
UVICORN = "-m uvicorn with_lifespan:asgi --port {port}"
GUNICORN = "-m gunicorn with_lifespan:asgi -b 127.0.0.1:{port} -k uvicorn.workers.UvicornWorker -t 120"
SIGNAL, REQUEST, RECYCLING = "SIGTERM", "a request ends the server", "a request ends the worker"


def row(name, arguments, end=SIGNAL, *, shares_store=False, in_ci=True):
    host = Host("gunicorn" if "gunicorn" in arguments else "uvicorn", f"{{python}} {arguments}")
    return pytest.param(host, end, shares_store, id=name, marks=[] if in_ci else [pytest.mark.release])


ROWS = [
    row("uvicorn", UVICORN),
    row("uvicorn-limit", f"{UVICORN} --limit-max-requests 1 --loop asyncio", REQUEST, in_ci=False),
    row("gunicorn", GUNICORN),
    row("gunicorn-limit", f"{GUNICORN} --max-requests 1", RECYCLING),
    row("gunicorn-preload", f"{GUNICORN} --preload", in_ci=False),
    row("script", "with_lifespan.py {port} 1", shares_store=True),
    row("script-own-store", "with_lifespan.py {port} 1", in_ci=False),
    row("script-workers", "with_lifespan.py {port} 2", shares_store=True, in_ci=False),
]


@pytest.mark.parametrize(("host", "end", "shares_store"), ROWS)
def test_jobs_run_only_within_the_lifespan_and_shutdown_loses_no_run(tmp_path, host, end, shares_store):
    def notes(event):
        lines = (tmp_path / "diary").read_text().split("\n")[:-1]
        return [one for one in map(json.loads, lines) if one["event"] == event]

    def outcome(name):
        return (last := jobs[name].last_run()) and (last.state, last.attempt)

    if not host.is_installed():
        pytest.skip(f"{host.needs} is not installed")
    (tmp_path / "diary").touch()
    (tmp_path / "store.json").write_text(json.dumps({"preparation": PREPARATION, "shares_store": shares_store}))
    with tenure.open(tmp_path / "data", shared=True, config=STABLE) as store, host.server(host, tmp_path) as server:
        server.callback(lambda: print(server.log.read_text(errors="replace")[-20_000:]))
        names = ("repeated", "once", "faulty")
        jobs = {name: store.every("@yearly", name=name, take_part=False)(print) for name in names}
        server.start()
        wait_until(lambda: notes("opened"), "the lifespan starts")
        for job in jobs.values():
            job.run_now()
        wait_until(lambda: notes("repeated") and notes("once") and outcome("faulty") == ("failed", 1), "runs begin")

        if end == SIGNAL:
            server.mains[-1].terminate()
        else:
            server.ask()
        if end != RECYCLING:
            server.mains[-1].wait(HANG_S)
            server.start()
        wait_until(lambda: outcome("repeated")[0] != "running" and outcome("once")[0] != "running", "the runs end")
        wait_until(lambda: notes("tick"))
        assert (outcome("repeated")[0], outcome("once"), len(notes("once"))) == ("done", ("failed", 1), 1)

    outside = Counter((one["pid"], one["database"]) for one in notes("tick") if one["database"] != "open")
    assert {one["module"] for one in notes("tick")} == {"with_lifespan"}
    assert all(database == "closed" and runs == 1 for (_, database), runs in outside.items())  # one run may race


EMBEDDING = f"""
import asyncio, sys, threading, time, tenure, uvicorn
{PREPARATION}
pkgutil.resolve_name("tenure._process.lifespans").STARTUP_WAIT_S = 0.3
store, ran = tenure.open("data"), threading.Event()
tick = store.every(0.1, name="tick", take_part=False)(lambda: ran.set())

async def app(scope, receive, send):
    await receive()
    tick.start()
    await asyncio.to_thread(ran.wait)
    await send(dict(type="lifespan.startup.complete"))
    await receive()
    await asyncio.sleep(0.7)
    ran.clear()
    await send(dict(type="lifespan.shutdown.complete"))

async def main():
    await uvicorn.Server(uvicorn.Config(app, port=int(sys.argv[1]), limit_max_requests=0)).serve()
    await asyncio.to_thread(ran.wait)
    print("resumed")
    await asyncio.sleep(3600)

asyncio.run(main())
"""


def test_lifespan_can_wait_for_a_job_and_jobs_resume_after_the_server_stops(tmp_path):
    pytest.importorskip("uvicorn")
    (tmp_path / "shop.py").write_text(EMBEDDING)
    with Processes(tmp_path) as processes:
        program = processes.start(f"python shop.py {free_port()}", tmp_path, {})
        wait_until(lambda: "resumed" in processes.logs())
        assert program.stop() == -signal.SIGTERM


ASKING = f"""
import asyncio, os, sys, tenure
{PREPARATION}
pkgutil.resolve_name("tenure._process.lifespans").STARTUP_WAIT_S = 3600
store, runs = tenure.open("data"), []
rates = store.every(0.1, name="rates")(lambda: runs.append("rates"))
early = store.every("@yearly", name="early")(lambda: runs.append("early"))
early.run_now()  # the lifespan has opened nothing yet

async def ask_for_rates():
    rates.run_now()

async def app(scope, receive, send):
    await receive()
    ways = (ask_for_rates, lambda: asyncio.create_task(ask_for_rates()), lambda: asyncio.to_thread(rates.run_now))
    for count, ask in enumerate(ways):
        await ask()
        while len(runs) <= count:
            await asyncio.sleep(0.01)
    await asyncio.sleep(0.6)  # time for runs that must not begin
    print("during the start:", runs, flush=True)
    await send(dict(type="lifespan.startup.complete"))
    while "early" not in runs or runs.count("rates") < 5:
        await asyncio.sleep(0.01)
    print("all have run", flush=True)
    await receive()
    await send(dict(type="lifespan.shutdown.complete"))
"""


@pytest.mark.parametrize("server", [UVICORN, GUNICORN], ids=["uvicorn", "gunicorn"])
def test_only_jobs_requested_by_the_lifespan_run_during_startup(tmp_path, server):
    pytest.importorskip(server.split()[1])
    (tmp_path / "shop.py").write_text(ASKING)
    with Processes(tmp_path) as processes:
        processes.start(
            f"python {server.format(port=free_port()).replace('with_lifespan:asgi', 'shop:app')}", tmp_path, {}
        )
        wait_until(lambda: "all have run" in processes.logs())
        assert "during the start: ['rates', 'rates', 'rates']" in processes.logs()


TWICE = """
import sys, tenure, uvicorn.importer
from tenure.errors import InvalidArgument

stores = [tenure.open("memory://"), tenure.open("memory://")]
take_part = __name__ == "__main__" or sys.argv[1] != "apart"
jobs = [store.every(3600, name="tick", take_part=take_part)(print) for store in stores]
if __name__ == "__main__":
    other = stores[0].every(3600, name="other")(print)
    __import__("shop") if sys.argv[1] == "plain" else uvicorn.importer.import_from_string("shop:jobs")
    print([store._services().started_schedules() for store in stores + sys.modules["shop"].stores])
"""


@pytest.mark.parametrize(
    ("how", "started"),
    [
        ("served", [["other"], [], ["tick"], ["tick"]]),
        ("apart", [["tick", "other"], ["tick"], [], []]),
        ("plain", [["tick", "other"], ["tick"], ["tick"], ["tick"]]),
    ],
)
def test_script_schedule_is_replaced_only_once_its_reimported_copy_starts(tmp_path, how, started):
    pytest.importorskip("uvicorn")
    (tmp_path / "shop.py").write_text(TWICE)
    assert str(started) in Processes(tmp_path).run(f"python shop.py {how}", tmp_path, {})


IN_ONE_LOOP = """
import asyncio, uvicorn
from tenure._process import lifespans as module

walks, walk = [], module.awaiting_frames
module.awaiting_frames = lambda *given: walks.append(None) or walk(*given)
module.SEARCH_INTERVAL_S = module.SCAN_PAUSE_FACTOR = 0
module.STARTUP_WAIT_S = 3600
lifespans, may_start = module.lifespans(), asyncio.Event()

async def app(scope, receive, send):
    await receive()
    await may_start.wait()
    await send(dict(type="lifespan.startup.complete"))
    await receive()
    await send(dict(type="lifespan.shutdown.complete"))

async def is_starting():
    return [await asyncio.to_thread(lifespans.is_starting) for _ in range(3)]

async def main():
    assert not any(await is_starting()) and not walks, "importing uvicorn has cost a walk"
    metrics, shop = (uvicorn.Server(uvicorn.Config(app, port=0, lifespan=one)) for one in ("off", "on"))
    tasks = [asyncio.create_task(one.serve()) for one in (metrics, shop)]
    while not metrics.started:
        await asyncio.sleep(0.01)
    assert all(await is_starting()), "the second server was forgotten"
    may_start.set()
    while not shop.started:
        await asyncio.sleep(0.01)
    assert not any(await is_starting())
    metrics.should_exit = shop.should_exit = True
    await asyncio.wait(tasks)
    module.SCAN_PAUSE_FACTOR, before = 1e12, len(walks)
    assert not any(await is_starting()) and len(walks) == before + 1, "walks follow each other without a rest"
    print("all is well")

asyncio.run(main())
"""


def test_lifespan_detection_handles_two_servers_on_one_loop_and_is_throttled(tmp_path):
    pytest.importorskip("uvicorn")
    (tmp_path / "shop.py").write_text(IN_ONE_LOOP)
    assert "all is well" in Processes(tmp_path).run("python shop.py", tmp_path, {})

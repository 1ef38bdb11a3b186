"""Runs recipes from `docs/recipes.md` on three simulated machines, each with a directory and a member."""

import contextlib
import json
import re
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.harness.ports import free_port
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.frameworks.instances import Processes, ask, three_members

from .documents import blocks, commands
from .recipes import DOCUMENT, FILE

pytestmark = pytest.mark.uninstrumented

# Appended to the websocket recipe.
COUNT_TASKS = """
@app.get("/tasks")
async def tasks() -> int:
    return sum("forward" in repr(task) for task in asyncio.all_tasks())
"""
# Appended to the Celery recipe. Each machine's broker is a directory, which receives only complete messages.
OWN_QUEUE = """
from celery.signals import task_success

os.makedirs("queue", exist_ok=True)
os.makedirs("sent", exist_ok=True)
app.conf.broker_transport_options = {"data_folder_in": "queue", "data_folder_out": "sent"}
task_success.connect(lambda **_: print("has succeeded"), weak=False)
"""


@dataclass
class Machine:
    folder: Path
    variables: dict[str, str]
    port: int
    commands: list[str]


@pytest.fixture
def processes(tmp_path):
    with Processes(tmp_path) as made:
        yield made


@pytest.fixture
def machines(tmp_path, processes):
    """Starts the first command of a recipe on each machine."""

    def start(section, *packages, change=lambda text: text, **more):
        for package in packages:
            pytest.importorskip(package)
        found, made = blocks(DOCUMENT, section), []
        for number, variables in enumerate(three_members("data", "data", "data")):
            made.append(one := Machine(tmp_path / f"machine-{number}", variables | more, free_port(), commands(found)))
            one.folder.mkdir()
            (one.folder / FILE.match(found[0].text)[1]).write_text(change(found[0].text))
            command = re.sub(r"\d{4,5}$", str(one.port), one.commands[0].removesuffix(" &"))
            processes.start(command, one.folder, one.variables)
        for one in made:
            if "celery" not in packages:
                wait_until(lambda one=one: ask(one.port, "/none")[0] == 404, ignoring=ConnectionError)
        return made

    return start


def check_logins(three):
    answers = [ask(one.port, "/login", "POST") for one in three * 3]
    assert [status for status, _, _ in answers] == [200] * 5 + [429] * 4
    assert all(400 < int(headers["Retry-After"]) <= 601 for _, _, headers in answers[5:])


@pytest.mark.long
def test_rate_limit_is_shared_across_machines(machines):
    check_logins(machines("A limit as a dependency", "fastapi"))


@pytest.mark.long
def test_slowapi_limit_is_shared_across_machines(machines):
    check_logins(machines("limits and slowapi", "fastapi", "slowapi"))


@pytest.mark.long
def test_flask_rate_limit_spans_all_machines_and_sets_retry_after(machines):
    three = machines("Flask", "flask", change=lambda text: text.replace("100_000", "7"))  # startup probes use up 3
    answers = [ask(one.port, "/visit") for one in three * 2]
    assert [body for _, body, _ in answers[:4]] == ["visit 1", "visit 2", "visit 3", "visit 4"]
    assert [(status, 3000 < int(headers["Retry-After"]) <= 3601) for status, _, headers in answers[4:]] == [
        (429, True)
    ] * 2


@pytest.mark.long
def test_websocket_receives_remote_changes_and_stops_watching_on_disconnect(machines, processes):
    first, *others = machines("A websocket", "fastapi", "websockets", change=lambda text: text + COUNT_TASKS)
    from websockets.sync.client import connect

    assert ask(first.port, "/prices/cup?cents=1", "PUT")[0] == 200  # the group has formed
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(connect(f"ws://127.0.0.1:{first.port}/prices", proxy=None)) for _ in range(2)]
        for cents, one in enumerate(others, 250):
            ask(one.port, f"/prices/tea?cents={cents}", "PUT")
            assert [json.loads(socket.recv(HANG_S)) for socket in sockets] == [
                {"key": "prices/tea", "cents": cents}
            ] * 2
        assert ask(first.port, "/tasks")[1] == "2"
    wait_until(lambda: ask(first.port, "/tasks")[1] == "0", ignoring=ConnectionError)
    assert "Traceback" not in processes.logs()


@pytest.mark.long
def test_openfeature_flag_change_reaches_all_machines(machines, processes):
    three = machines("OpenFeature", "flask", "gunicorn", "openfeature")
    assert {ask(one.port, "/checkout")[1] for one in three} == {"old"}
    switch_on = three[0].commands[1]
    for command, shown in ((switch_on, "new"), (switch_on.replace("true", "1"), "old")):
        processes.run(command, three[0].folder, three[0].variables)
        wait_until(
            lambda shown=shown: {ask(one.port, "/checkout")[1] for one in three} == {shown}, ignoring=ConnectionError
        )


@pytest.mark.long
def test_celery_on_three_machines_sends_each_invoice_once(machines, processes):
    three = machines("Celery", "celery", BROKER="filesystem://", change=lambda text: text + OWN_QUEUE)
    for one in three:
        send = "python -c 'import tasks; [tasks.send_invoice.delay(n) for n in range(5)]' && mv sent/* queue"
        processes.run(send, one.folder, one.variables)
    wait_until(lambda: processes.logs().count("has succeeded") == 15)
    assert processes.run("tenure get invoices", three[2].folder, three[2].variables) == "5\n"

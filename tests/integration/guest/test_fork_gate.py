"""A child never inherits a lock held by one of tenure's threads, and a fork never blocks forever."""

import re
import textwrap
from pathlib import Path

import pytest
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S
from tests.integration.services.programs import run_program

import tenure

HEAD = f"""
import dataclasses, io, logging, signal, sys, threading
from tenure._process import fork_gate

fork_gate.MAX_FORK_DELAY_S = {10 * HANG_S}
inside, forking, lock = threading.Event(), threading.Event(), threading.Lock()
os.register_at_fork(before=forking.set)  # it runs before tenure's hook

def linger():
    inside.set()
    forking.wait()
    time.sleep(0.2)  # a fork that does not wait happens now

def hold_lock(*_):
    with lock:
        linger()

def validate():
    pass

@dataclasses.dataclass
class Flags:
    colour: str = "red"
    size: int = 1

    def __post_init__(self):
        validate()

flags = store.settings("flags/", Flags)

def change_flags():
    values = {{"flags/colour": "blue", "flags/size": "many"}}
    threading.Thread(target=store.json.set_many, args=[values], daemon=True).start()  # it waits for the new instance
    assert inside.wait({HANG_S})

def in_child(check):
    if os.fork() == 0:
        signal.alarm({int(HANG_S)})
        os._exit(not check())
    assert os.wait()[1] == 0
"""

PROGRAMS = {
    "an import": """
        sys.addaudithook(lambda event, details: event == "exec" and "cp850" in str(details[0]) and linger())
        validate = lambda: b"text".decode("cp850")
        change_flags()
        in_child(lambda: flags.colour == "blue")
    """,
    "a validator": """
        validate = hold_lock
        change_flags()
        in_child(lambda: not lock.locked() and flags.colour == "blue")
    """,
    "a validator that logs while the fork waits": """
        def validate():
            with lock:
                linger()
                logging.getLogger("tenure.settings").warning("checked")
                linger()
        change_flags()
        in_child(lambda: not lock.locked())
    """,
    "a callback": """
        tenure.feed_of(flags).on_change(hold_lock)
        change_flags()
        in_child(lambda: not lock.locked())
    """,
    "the buffer of stderr": """
        class Slow(io.FileIO):
            def write(self, data):
                linger()
                return super().write(data)
        sys.stderr = io.TextIOWrapper(io.BufferedWriter(Slow(2, "w", closefd=False)))
        change_flags()
        in_child(lambda: sys.stderr.buffer.write(b"booted"))
    """,
    "a callback that forks": """
        @tenure.feed_of(flags).on_change
        def fork(before, after):
            in_child(lambda: True)
            inside.set()
        change_flags()
    """,
    "a callback that waits for a section": """
        fork_gate.MAX_FORK_DELAY_S = 0.2
        written = threading.Event()
        @tenure.feed_of(flags).on_change
        def write(before, after):
            inside.set()
            forking.wait()
            store.json["flags/size"] = 2
            written.set()
        change_flags()
        in_child(lambda: True)
        written.wait()
        assert flags.size == 2
    """,
    "a validator that hangs": """
        fork_gate.MAX_FORK_DELAY_S = 0.2
        def validate():
            inside.set()
            threading.Event().wait()
        change_flags()
        in_child(lambda: True)
    """,
    "a section that begins while the fork waits": """
        order = []
        def late():
            while not fork_gate.forks:
                time.sleep(0.01)
            ready.set()
            with fork_gate.delaying_forks():
                order.append("late")
        def validate():
            inside.set()
            ready.wait()
            linger()
        ready, thread = threading.Event(), threading.Thread(target=late)
        thread.start()
        change_flags()
        in_child(lambda: not order)
        thread.join()
        assert order == ["late"]
    """,
}


@pytest.mark.parametrize("case", PROGRAMS)
def test_fork_during_background_work_does_not_deadlock(tmp_path, case):
    with tenure.open(tmp_path, redis="127.0.0.1:0", config=STABLE) as member:
        program = HEAD + textwrap.dedent(PROGRAMS[case]) + "print('done')"
        assert run_program(member.engine.redis_address, program) == "done\n"


def test_parsing_a_stored_setting_never_imports_a_codec(tmp_path):
    encodings = ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32", "utf-32-le", "utf-32-be"]
    program = f"""
        before = set(sys.modules)
        for value in {["many".encode(one) for one in encodings]}:
            store["flags/size"] = value
            assert "size" in tenure.feed_of(flags).errors
        print([name for name in set(sys.modules) - before if name.startswith("encodings.")])
    """
    with tenure.open(tmp_path, redis="127.0.0.1:0", config=STABLE) as member:
        assert run_program(member.engine.redis_address, HEAD + textwrap.dedent(program)) == "[]\n"


def test_every_module_uses_the_fork_safe_logger():
    root = Path(__file__).parents[3]
    sources = [*(root / "src").rglob("*.py"), *(root / "cython").rglob("*.pyx")]
    makers = {maker for one in sources for maker in re.findall(r"^logger = ([\w.]+)", one.read_text(), re.MULTILINE)}
    assert makers == {"get_logger"}

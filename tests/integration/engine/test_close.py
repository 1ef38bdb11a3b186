"""Closing an engine: under load, from many threads, in a fork, at exit, by a signal."""

import contextlib
import os
import signal
import subprocess
import sys
import sysconfig
import textwrap
import threading
import time
import weakref
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.harness.allocator import HAS_MALLINFO
from tests.harness.ports import free_addresses
from tests.harness.processes import PACKAGES, Process
from tests.harness.speed import took_less
from tests.harness.threads import threads_of
from tests.harness.timing import SHORT_PROMISES, STABLE, settings_of
from tests.harness.tree import ROOT
from tests.harness.waiting import HANG_S, collect_garbage, wait_until

from tenure import errors
from tenure.engine import State


def test_every_call_raises_closed_after_close(one):
    engine = one.engines[1]
    engine.close()
    calls = [
        lambda: engine.propose(b"a=1"),
        engine.linearizable_read,
        engine.lease_read,
        engine.verify_leader,
        engine.transfer_leadership,
        engine.wait_for_leader,
        engine.status,
        engine.configuration,
        lambda: engine.register_leader_loss_callback(print),
        engine.__enter__,
    ]
    for call in calls:
        with pytest.raises(errors.Closed):
            call()
    assert engine.try_lease_read() is None
    assert engine.state is State.CLOSED
    assert engine.leader is None
    assert engine.last_quorum_ack_ns == 0
    assert engine.lease_duration_ns > 0
    engine.close()


def test_with_block_closes_the_engine(one):
    with one.engines[1] as engine:
        engine.propose(b"a=1")
    assert engine.state is State.CLOSED
    one.start(1)


@pytest.mark.speed
@pytest.mark.parametrize("graceful", [True, False])
def test_closing_under_load_unblocks_every_caller(clusters, graceful):
    three = clusters(3, config=SHORT_PROMISES)
    leader = three.leading_engine()
    written = [0] * 8
    ends = []

    def write(name):
        while True:
            try:
                leader.propose(b"%d=%d" % (name, written[name]))
            except errors.TenureError as end:
                ends.append(end)
                return
            written[name] += 1

    def read():
        while True:
            try:
                leader.linearizable_read()
            except errors.TenureError as end:
                ends.append(end)
                return

    threads = [threading.Thread(target=write, args=(name,)) for name in range(8)]
    threads += [threading.Thread(target=read) for _ in range(4)]
    for thread in threads:
        thread.start()
    wait_until(lambda: min(written) >= 10)
    began = time.monotonic()
    leader.close(graceful=graceful)
    took = time.monotonic() - began
    for thread in threads:
        thread.join(HANG_S)
    assert not any(thread.is_alive() for thread in threads)
    took_less(took, 3.0)
    assert len(ends) == 12
    allowed = (errors.Closed, errors.NotLeader, errors.OutcomeUnknown)
    assert all(isinstance(end, allowed) for end in ends), ends
    successor = three.engines[three.elect()]
    successor.linearizable_read()
    values = three.machines[successor.member_id].values
    for name, count in enumerate(written):
        assert int(values[b"%d" % name]) >= count - 1, "what was acknowledged is there"


def test_concurrent_close_calls_all_wait_for_shutdown(three):
    engine = three.leading_engine()
    states = []

    def close():
        engine.close()
        states.append(engine._lifecycle.ended)

    threads = [threading.Thread(target=close) for _ in range(10)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(HANG_S)
    assert states == [True] * 10


def test_graceful_close_waits_for_apply_to_finish(one):
    engine, machine = one.engines[1], one.machines[1]
    machine.gate.clear()
    results = []
    writer = threading.Thread(target=lambda: results.append(engine.propose(b"a=1")))
    before = engine.status().last_index
    writer.start()
    wait_until(lambda: engine.status().last_index > before)
    closer = threading.Thread(target=engine.close, kwargs={"timeout": HANG_S})
    closer.start()
    wait_until(lambda: engine.state is State.CLOSED)
    closer.join(0.1)
    assert closer.is_alive()
    machine.gate.set()
    closer.join(HANG_S)
    writer.join(HANG_S)
    assert len(results) == 1
    assert machine.values == {b"a": b"1"}


def host_refuses_calls(engine):
    """Whether the host itself rejects calls. The engine starts doing so earlier."""
    try:
        engine._core.members(-1)
    except errors.Closed:
        return True
    return False


@pytest.mark.parametrize("role", ["sole voter", "leader", "follower"])
def test_stopping_host_still_delivers_apply_results(clusters, role):
    cluster = clusters(1 if role == "sole voter" else 3)
    engine = cluster.following_engines()[0] if role == "follower" else cluster.leading_engine()
    engine.propose(b"a=1")
    engine._lifecycle.before_stop(lambda: True)  # as if the next write entered a leader's log just after this check
    machine, before = cluster.machines[engine.member_id], engine.status().last_index
    machine.gate.clear()
    with ThreadPoolExecutor() as threads:
        try:
            write = threads.submit(engine.propose, b"a=2", timeout=3 * HANG_S)
            wait_until(lambda: engine.status().commit_index > before)
            close = threads.submit(engine.close, timeout=3 * HANG_S)
            wait_until(lambda: host_refuses_calls(engine))
            machine.gate.set()
            assert write.result(HANG_S).value == b"1"
            close.result(HANG_S)
        finally:
            engine.close(graceful=False)
    assert machine.values == {b"a": b"2"}


def test_hung_state_machine_does_not_block_close(one):
    engine, machine = one.engines[1], one.machines[1]
    machine.gate.clear()
    ends = []

    def write():
        try:
            engine.propose(b"a=1")
        except errors.OutcomeUnknown as end:
            ends.append(end)

    writer = threading.Thread(target=write)
    before = engine.status().last_index
    writer.start()
    wait_until(lambda: engine.status().last_index > before)
    engine.close(timeout=0.3)
    writer.join(HANG_S)
    assert len(ends) == 1
    assert machine.values == {}
    machine.gate.set()


def test_a_callback_may_close_its_engine(three):
    leader = three.leading_engine()
    leader.register_leader_loss_callback(leader.close)
    with contextlib.suppress(errors.Closed):  # it may close before learning the new leader
        leader.transfer_leadership(three.follower_ids()[0])
    wait_until(lambda: leader._lifecycle.ended)


def test_garbage_collected_engine_closes_and_unlocks_its_directory(one, caplog):
    engine = one.engines.pop(1)
    lifecycle, gone = engine._lifecycle, weakref.ref(engine)
    del engine
    collect_garbage()
    assert gone() is None
    lifecycle.close()
    assert "not closed" in caplog.text
    one.start(1)
    one.leading_engine()


def test_close_leaks_no_threads_or_file_descriptors(clusters):
    def in_use():
        collect_garbage()
        descriptors = set()
        for link in Path("/proc/self/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):  # the directory listing's own descriptor
                descriptors.add((link.name, link.readlink()))
        return {thread.id for thread in threads_of()}, descriptors

    def round_trip():
        cluster = clusters(3)
        cluster.leading_engine().propose(b"a=1")
        cluster.stop_all()
        cluster.close()

    round_trip()
    threads_before, descriptors_before = in_use()
    for _ in range(3):
        round_trip()
    # A thread of an earlier test may end meanwhile, and close its event loop.
    assert in_use()[1] <= descriptors_before
    wait_until(lambda: in_use()[0] <= threads_before, "the threads have ended")  # a thread briefly outlives `join`


# ------------------------------------------------------------------------------------------------------- processes

PRELUDE = f"""
    import os, signal, sys, threading, time
    from tenure import errors
    from tenure.config import Config
    from tenure.engine import NativeEngine, State

    applying, gate = threading.Event(), threading.Event()
    gate.set()

    def interrupt_when(condition):
        def interrupt():
            while not condition():
                time.sleep(0.005)
            os.kill(os.getpid(), signal.SIGINT)

        threading.Thread(target=interrupt, daemon=True).start()

    class Machine:
        def apply(self, batch):
            applying.set()
            gate.wait()
            return [command.data for command in batch]

    def open_engine():
        engine = NativeEngine(
            Machine(), directory=sys.argv[1], cluster_id=bytes(16), member_id=1, members={{1: sys.argv[2]}},
            config=Config(**{settings_of(STABLE)}),
        )
        while engine.try_lease_read() is None:
            time.sleep(0.005)
        return engine
"""


def start_process(folder, body, **environment):
    program = textwrap.dedent(PRELUDE) + textwrap.dedent(body)
    return Process(
        [sys.executable, "-c", program, str(folder / "member"), free_addresses([1])[1]],
        env=os.environ | {"PYTHONPATH": str(PACKAGES)} | environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def finish(process, *, silent=True):
    """The output of the process. By default, it must have printed no errors."""
    with process:
        output, complaints = process.communicate(timeout=HANG_S)
    assert not (silent and complaints), complaints
    return output


def test_ctrl_c_interrupts_a_pending_write(tmp_path):
    process = start_process(
        tmp_path,
        """
        engine = open_engine()
        gate.clear()
        interrupt_when(applying.is_set)
        try:
            engine.propose(b"never applied", timeout=3600)
        except KeyboardInterrupt:
            print("interrupted")
        gate.set()
        engine.close()
        print("closed")
        """,
    )
    assert finish(process, silent=False).split() == ["interrupted", "closed"]
    assert process.returncode == 0


@pytest.mark.skipif(not HAS_MALLINFO, reason="needs glibc")
def test_results_of_interrupted_writes_are_freed(tmp_path):
    process = start_process(
        tmp_path,
        f"""
        sys.path.insert(0, {str(ROOT)!r})
        from tests.harness.allocator import in_use

        echo = Machine.apply
        Machine.apply = lambda self, batch: [data * (1 << 20) for data in echo(self, batch)]
        engine = open_engine()
        before = in_use()
        for _ in range(20):
            gate.clear()
            applying.clear()
            interrupt_when(applying.is_set)
            try:
                engine.propose(b"x", timeout=3600)
            except KeyboardInterrupt:
                gate.set()
            engine.propose(b"y", timeout=3600)
        print((in_use() - before) >> 20)
        """,
    )
    assert int(finish(process, silent=False)) < 10  # in MiB; a leak would be 20


def test_event_loops_closed_with_pending_calls_leak_no_descriptors(tmp_path):
    process = start_process(
        tmp_path,
        """
        import asyncio, gc

        async def leave_a_write_behind():
            write = asyncio.create_task(engine.aio.propose(b"x", timeout=3600))
            await asyncio.to_thread(applying.wait)
            write.cancel()

        engine = open_engine()
        before = len(os.listdir("/proc/self/fd"))
        for _ in range(20):
            gate.clear()
            applying.clear()
            asyncio.run(leave_a_write_behind())
            gate.set()
            engine.propose(b"y", timeout=3600)
        gc.collect()
        print(len(os.listdir("/proc/self/fd")) - before)
        """,
    )
    assert int(finish(process, silent=False)) < 10  # allow for the last loop's eventfd and the engine's files


def test_open_engine_is_closed_at_interpreter_exit(tmp_path):
    process = start_process(
        tmp_path,
        """
        engine = open_engine()
        print(engine.propose(b"x").value)
        engine.register_leader_loss_callback(lambda: print("lost", flush=True))
        """,
    )
    assert finish(process).split() == ["b'x'", "lost"]
    assert process.returncode == 0


def test_exiting_under_load_does_not_hang(tmp_path):
    process = start_process(
        tmp_path,
        """
        engine = open_engine()
        def write():
            try:
                while True:
                    engine.propose(b"x")
            except errors.TenureError as end:
                pass
        for _ in range(4):
            threading.Thread(target=write, daemon=True).start()
        while engine.applied_index < 50:
            time.sleep(0.005)
        print("bye")
        """,
    )
    assert finish(process).split() == ["bye"]
    assert process.returncode == 0


def test_ctrl_c_interrupts_close(tmp_path):
    process = start_process(
        tmp_path,
        """
        engine = open_engine()
        gate.clear()
        threading.Thread(target=lambda: engine.propose(b"never applied", timeout=3600), daemon=True).start()
        applying.wait()
        interrupt_when(lambda: engine.state is State.CLOSED)
        try:
            engine.close(timeout=3600)
        except KeyboardInterrupt:
            print("interrupted", flush=True)
        os._exit(0)
        """,
        # The process exits mid-shutdown, so unjoined threads are expected.
        TSAN_OPTIONS=f"{os.environ.get('TSAN_OPTIONS', '')} report_thread_leaks=0",
    )
    assert finish(process, silent=False).split() == ["interrupted"]


@pytest.mark.parametrize("way", ["os.fork()", "multiprocessing"])
def test_calls_in_a_forked_child_raise_without_affecting_the_parent(tmp_path, way):
    process = start_process(
        tmp_path,
        f"""
        import asyncio, multiprocessing, warnings
        warnings.simplefilter("ignore", DeprecationWarning)
        engine = open_engine()
        engine.propose(b"x")

        def child():
            calls = [lambda: engine.propose(b"y"), engine.linearizable_read, engine.lease_read, engine.status,
                     engine.verify_leader, engine.transfer_leadership, engine.configuration,
                     lambda: asyncio.run(engine.aio.propose(b"y")), lambda: asyncio.run(engine.aio.lease_read())]
            for call in calls:
                try:
                    call()
                except errors.ForkedProcess:
                    continue
                print("no error", call)
            assert engine.try_lease_read() is None
            assert engine.state is State.CLOSED
            engine.close()
            asyncio.run(engine.aio.close())
            print("child done", flush=True)

        if {way!r} == "os.fork()":
            pid = os.fork()
            if pid == 0:
                child()
                sys.exit(0)
            code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        else:
            context = multiprocessing.get_context("fork")
            other = context.Process(target=child)
            other.start()
            other.join()
            code = other.exitcode
        print("child", code)
        print(engine.propose(b"z").value, engine.try_lease_read() is not None)
        engine.close()
        """,
    )
    assert finish(process).splitlines() == ["child done", "child 0", "b'z' True"]
    assert process.returncode == 0


def test_close_frees_directory_and_port_despite_a_forked_child(three):
    """The child inherits the directory lock and every socket."""
    engine = three.leading_engine()
    pid = os.fork()
    if pid == 0:
        time.sleep(5 * HANG_S)
        os._exit(0)
    try:
        engine.close()
        three.start(engine.member_id)
        index = three.leading_engine().propose(b"a=1").index
        wait_until(lambda: three.engines[engine.member_id].applied_index >= index)
    finally:
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)


def test_killed_process_frees_directory_despite_a_forked_child(tmp_path):
    process = start_process(
        tmp_path,
        """
        import warnings
        engine = open_engine()
        engine.propose(b"x")
        warnings.simplefilter("ignore", DeprecationWarning)
        ready = os.pipe()
        child = os.fork()
        if child == 0:
            spare = [os.open("/dev/null", os.O_RDONLY) for _ in range(8)]
            grandchild = os.fork()
            if grandchild == 0:
                print(all(os.fstat(one) for one in spare), flush=True)
                os._exit(0)
            os.waitpid(grandchild, 0)
            devnull = os.open("/dev/null", os.O_WRONLY)
            os.dup2(devnull, 1)
            os.dup2(devnull, 2)
            os.write(ready[1], b".")
            time.sleep(300)
            os._exit(0)
        os.read(ready[0], 1)
        print(child, flush=True)
        os.kill(os.getpid(), signal.SIGKILL)
        """,
    )
    whole, child = finish(process, silent=False).split()
    try:
        assert whole == "True", "a second fork closed what was not the host's"
        again = start_process(tmp_path, 'engine = open_engine()\nprint(engine.propose(b"y").index)\nengine.close()')
        assert int(finish(again)) > 1
    finally:
        os.kill(int(child), signal.SIGKILL)


def test_failed_startup_does_not_close_unrelated_descriptors(tmp_path):
    """Hits the descriptor limit at each of the first five allocations."""
    process = start_process(
        tmp_path,
        """
        import resource
        open_engine().close()
        before = os.fstat(0).st_ino
        taken = [os.open("/dev/null", os.O_RDONLY) for _ in range(20)]
        free = max(taken) + 1
        for spare in range(5):
            resource.setrlimit(resource.RLIMIT_NOFILE, (free + spare, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
            try:
                open_engine()
            except (MemoryError, OSError, errors.TenureError):
                print(spare, os.fstat(0).st_ino == before)
        """,
    )
    assert finish(process).split() == ["0", "True", "1", "True", "2", "True", "3", "True", "4", "True"]


def test_acknowledged_write_survives_sigkill(tmp_path):
    process = start_process(
        tmp_path,
        """
        engine = open_engine()
        print(engine.propose(b"x").index, flush=True)
        os.kill(os.getpid(), signal.SIGKILL)
        """,
    )
    index = int(finish(process))
    assert process.returncode == -signal.SIGKILL
    again = start_process(
        tmp_path,
        """
        engine = open_engine()
        print(engine.applied_index)
        engine.close()
        """,
    )
    assert int(finish(again)) > index


@pytest.mark.uninstrumented
@pytest.mark.skipif(bool(sysconfig.get_config_var("Py_GIL_DISABLED")), reason="its allocator has room of its own")
def test_member_fails_if_it_runs_out_of_memory_for_an_apply_batch(tmp_path):
    """Otherwise it would keep leading, with a lease, and never apply anything again."""
    process = start_process(
        tmp_path,
        """
        import resource

        gate.clear()

        def apply(self, batch):
            applying.set()
            gate.wait()
            return [None] * len(batch)

        Machine.apply = apply
        large = dict(max_message_bytes=40 << 20, max_frame_bytes=100 << 20, max_queued_bytes=100 << 20)
        engine = NativeEngine(
            Machine(), directory=sys.argv[1], cluster_id=bytes(16), member_id=1, members={1: sys.argv[2]},
            config=Config(max_uncommitted_bytes=200 << 20, segment_bytes=100 << 20, stall_limit_s=60, **large),
        )
        engine.wait_for_leader()
        unlimited = resource.RLIM_INFINITY
        ends = []

        def write(command):
            try:
                ends.append(engine.propose(command, timeout=3600))
            except errors.TenureError as end:
                ends.append(end)

        writers = [threading.Thread(target=write, args=(b"small",))]
        writers[0].start()
        applying.wait()
        large = bytes(36 << 20)
        for _ in range(3):  # more than the heap has room for without asking
            writers.append(threading.Thread(target=write, args=(large,)))
            writers[-1].start()
        while engine.status().commit_index < 5:
            time.sleep(0.005)

        def used():
            return int(open("/proc/self/statm").read().split()[0]) * os.sysconf("SC_PAGE_SIZE")

        before = 0
        while before != used():  # what was only needed on the way is given back
            before = used()
            time.sleep(0.5)
        resource.setrlimit(resource.RLIMIT_AS, (used() + (6 << 20), unlimited))
        gate.set()
        for writer in writers:
            writer.join()
        resource.setrlimit(resource.RLIMIT_AS, (unlimited, unlimited))
        print(engine.state, engine.status().failure, engine.try_lease_read())
        print(*{type(end).__name__ for end in ends})
        engine.close()
        """,
    )
    state, told = finish(process, silent=False).splitlines()
    assert state == "failed memory None"
    # One large command may succeed by reusing memory that another freed.
    assert set(told.split()) == {"ProposalResult", "OutcomeUnknown"}

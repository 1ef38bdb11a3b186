"""`release_on_death` releases the locks of a process that has died, and no others (rule 20)."""

import os
import shutil
import signal
import subprocess

import pytest
from tests.harness.product_timeouts import LENGTHEN, long_grace_for_locks  # noqa: F401 - a fixture
from tests.harness.waiting import HANG_S, wait_until
from tests.integration.sharing.workers import OPEN

import tenure
from tenure._api.codec import locks
from tenure._shared import release_on_death, release_sender
from tenure.errors import InvalidArgument, LockHeld

TERMS = "ttl=3600, release_on_death=True"
ACQUIRE = f"held = store.lock('job', {TERMS}); held.__enter__(); None"


@pytest.fixture
def victim(holder, worker):
    one = worker()
    one.do(OPEN)
    return one


def is_held(store, name="job"):
    try:
        with store.lock(name, timeout=0):
            return False
    except LockHeld:
        return True


def await_release(store, name="job"):
    with store.lock(name, timeout=HANG_S):
        pass


@pytest.mark.parametrize("kind", ["lock", "elected"])
@pytest.mark.parametrize("face", ["blocking", "asyncio"])
def test_kill_releases_only_locks_taken_with_release_on_death(store, victim, kind, face):
    victim.do("plain = store.lock('plain', ttl=3600); plain.__enter__(); None")
    if face == "blocking":
        victim.do(f"held = store.{kind}('job', {TERMS}); held.__enter__(); None")
    else:
        victim.do(f"""
entered = threading.Event()
async def hold():
    async with store.aio.{kind}('job', {TERMS}):
        entered.set()
        await asyncio.sleep(3600)
threading.Thread(target=asyncio.run, args=[hold()], daemon=True).start()
entered.wait()""")
    victim.kill()
    with getattr(store, kind)("job", timeout=HANG_S):
        assert is_held(store, "plain")  # H56


def test_release_on_death_still_works_after_a_takeover(holder, store, victim):
    victim.do(ACQUIRE)
    holder.kill()
    wait_until(lambda: victim.do("store.increment('n'); store.holder_pid") != holder.pid)
    assert is_held(store)
    victim.kill()
    await_release(store)


def test_released_or_failed_acquisition_is_unregistered(victim):
    victim.do(LENGTHEN)
    victim.do(ACQUIRE)
    assert victim.do("len(store._backend.link()._releases)") == 1
    assert victim.do(f"store.lock('job', timeout=0, {TERMS}).__enter__()").startswith("LockHeld")
    victim.do("held.__exit__(None, None, None)")
    wait_until(lambda: victim.do("len(store._backend.link()._releases)") == 0)


def test_h54_disconnected_or_frozen_process_keeps_its_locks(holder, store, victim):
    holder.do("from tenure._shared import release_on_death; release_on_death.EXIT_TIMEOUT_S = 0.05")
    guests = "len(store._backend.link()._holder._guests)"
    victim.do(ACQUIRE)
    victim.do("link = store._backend.link(); link._try_to_attach = lambda: time.sleep(0.1)")
    assert holder.do(guests) == 3
    victim.do("import socket; link.attachment.connection.shutdown(socket.SHUT_RDWR)")
    victim.freeze()
    wait_until(lambda: holder.do(guests) == 2, "the holder has finished with that connection")
    assert is_held(store)
    victim.kill()
    await_release(store)


def test_exit_releases_a_lock_held_by_a_daemon_thread(store, victim):
    victim.do(f"""
entered = threading.Event()
def hold():
    with store.lock('job', {TERMS}):
        entered.set()
        time.sleep(3600)
threading.Thread(target=hold, daemon=True).start()
entered.wait()""")
    assert victim.finish() == 0
    await_release(store)


def test_h55_delayed_release_does_not_affect_the_next_holder(store, victim):
    victim.do(ACQUIRE)
    (request,) = victim.do("list(store._backend.link()._releases)")
    assert locks.kind_of(request) == locks.RELEASE
    victim.kill()
    with store.lock("job", timeout=HANG_S):
        store._backend.send(request, None)
        assert is_held(store)


@pytest.mark.parametrize("launcher", [(), ("unshare", "--pid", "--fork", "--kill-child")], ids=["here", "namespace"])
def test_h57_parent_and_forked_child_release_their_locks_independently(holder, store, worker, launcher):
    if launcher and (not shutil.which("unshare") or subprocess.run([*launcher, "true"], check=False).returncode):
        pytest.skip("no PID namespace can be made here")
    parent = worker(launcher)
    parent.do(f"{OPEN}; {ACQUIRE}")
    parent.do(f"""
if not (child := os.fork()):
    store.lock('child', {TERMS}).__enter__()
    store['taken'] = b'1'
    os.kill(os.getpid(), signal.SIGKILL)
os.waitpid(child, 0)""")
    assert store["taken"] == b"1"
    await_release(store, "child")
    assert is_held(store)
    parent.kill()
    await_release(store)


def test_process_death_is_detected_while_a_child_holds_the_connection(store, victim):
    victim.do(ACQUIRE)
    child = victim.do("""
import subprocess
connection = store._backend.link().attachment.connection
subprocess.Popen(["sleep", "3600"], stdin=connection.fileno(), stdout=subprocess.DEVNULL).pid""")
    try:
        victim.kill()
        await_release(store)
    finally:
        os.kill(child, signal.SIGKILL)


def test_keeper_releases_the_last_workers_locks_before_exiting(holder, victim, directory):
    holder.finish()
    victim.do(f"store.increment('n'); {ACQUIRE}")
    victim.kill()
    with tenure.open(directory, shared=True) as store:
        await_release(store)


def test_h58_release_on_death_only_warns_if_the_holder_lacks_support(holder, directory, monkeypatch, caplog):
    monkeypatch.setattr(release_on_death, "RELEASE_ON_DEATH_FEATURE", "a feature that this holder lacks")
    monkeypatch.setattr(release_sender, "send", lambda *_, **__: pytest.fail("a message was sent"))
    with tenure.open(directory, shared=True) as store, store.lock("job", release_on_death=True):
        assert is_held(store)
    assert "release_on_death has no effect" in caplog.text


@pytest.mark.parametrize("shared", [False, True])
def test_release_on_death_warns_once_in_the_members_own_process(directory, caplog, shared):
    with tenure.open(directory, shared=shared) as store:
        with store.lock("job", release_on_death=True), store.elected("role", release_on_death=True):
            assert is_held(store)
        with pytest.raises(InvalidArgument, match="release_on_death"):
            store.lock("job", release_on_death="no")
    assert caplog.text.count("release_on_death has no effect") == 1


def test_release_on_death_works_without_os_pidfd_open(store, victim):
    victim.do(f"vars(os).pop('pidfd_open', None); {ACQUIRE}")
    victim.kill()
    await_release(store)


@pytest.mark.parametrize("is_refused", [False, True])
def test_an_attached_process_warns_only_if_it_gets_no_pidfd(store, monkeypatch, caplog, is_refused):
    if is_refused:
        monkeypatch.delattr(os, "pidfd_open", raising=False)
        monkeypatch.setattr(release_on_death, "SYS_PIDFD_OPEN", 1 << 20)
    with store.lock("job", release_on_death=True):
        assert ("does not allow pidfd_open" in caplog.text) == ("release_on_death" in caplog.text) == is_refused


def test_thousand_locks_are_released_on_death_after_a_takeover(holder, worker, victim):
    victim.do(f"""
async def take():
    global held
    held = [store.aio.lock(f'job{{n}}', {TERMS}) for n in range(1000)]
    await asyncio.gather(*(one.acquire() for one in held))
    entered.set()
    await asyncio.sleep(3600)
entered = threading.Event()
threading.Thread(target=asyncio.run, args=[take()], daemon=True).start()
entered.wait()""")
    holder.kill()
    wait_until(lambda: victim.do("store.increment('n'); store.holder_pid") != holder.pid)
    wait_until(lambda: victim.do("not store._backend.link().attachment.releases._unsent"))
    (other := worker()).do(OPEN)
    victim.kill()
    wait_until(lambda: other.do("not any(store.lock(f'job{n}').owner() for n in range(1000))"))

"""tenure behaves the same after the host program has changed its locale, streams, signals, directory or umask."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from tests.harness.certificates import Authority
from tests.harness.skips import installed, lacking
from tests.harness.timing import STABLE
from tests.harness.waiting import HANG_S

import tenure

ROOT = Path(__file__).parents[3]
# The code that the host runs before it opens anything, and after it has started its servers.
CHANGES = {
    "nothing": ("", ""),
    "machine created with closed stderr": (
        "os.close(2); from tenure.coordinator import KeyValueMachine; sys.machine = KeyValueMachine()",
        "",
    ),
    "decimal comma": ("", "import locale; locale.setlocale(locale.LC_ALL, 'de_DE')"),
    "closed stderr": ("os.close(2)", ""),
    "all streams closed": ("os.closerange(0, 3)", ""),
    "default SIGPIPE": ("import signal; signal.signal(signal.SIGPIPE, signal.SIG_DFL)", ""),
    "chdir": ("", "os.chdir('parent')"),
    "umask 0": ("os.umask(0)", ""),
}


def build_german_locale(folder):
    if not Path("/usr/share/i18n/locales/de_DE").exists():
        lacking("the locale definitions are not installed: apt install locales")
    subprocess.run([installed("localedef"), "-i", "de_DE", "-f", "ISO-8859-1", folder / "de_DE"], check=True)


@pytest.mark.long(keep=2)
@pytest.mark.parametrize("change", CHANGES)
def test_workload_is_unaffected_by_a_change_to_the_process(tmp_path, monkeypatch, change):
    pytest.importorskip("botocore")
    if change == "decimal comma":
        build_german_locale(tmp_path)
        monkeypatch.setenv("LOCPATH", str(tmp_path))
    monkeypatch.setenv("PYTHONPATH", str(ROOT), prepend=os.pathsep)
    (folder := tmp_path / "host").mkdir()
    authority = Authority(tmp_path / "authority")
    for prefix in ("", "renewed-"):
        issued = authority.issue(f"{prefix}member")
        for name in ("certificate", "key"):
            Path(getattr(issued, name)).rename(folder / f"{prefix}{name}").chmod(0o600)
    (folder / "errors").touch(0o600)
    streams = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
    command = [sys.executable, Path(__file__).with_name("changed_process.py"), *CHANGES[change]]
    assert subprocess.call(command, cwd=folder, **streams) == 0, (folder / "errors").read_text()


@pytest.fixture
def run_client(tmp_path):
    """Run code in a process that has closed its stdout and then connected `store`."""
    with tenure.open(tmp_path / "data", redis="127.0.0.1:0", config=STABLE) as member:
        start = (
            "import asyncio, os, tenure, tenure.admin; loop = asyncio.new_event_loop(); os.close(1)\n"
            f"store = tenure.connect({member.engine.redis_address!r}, timeout={HANG_S})\n"
        )
        yield lambda code: subprocess.run(
            [sys.executable, "-c", start + code], cwd=tmp_path, stdin=subprocess.DEVNULL, check=True
        )


@pytest.mark.parametrize(
    "call",
    [
        "store.get('a')",
        "loop.run_until_complete(store.aio.get('a'))",
        "store.limit('a', 5, per=60)",
        "server = tenure.admin.serve(store, '127.0.0.1:0')",
    ],
)
def test_client_socket_does_not_replace_closed_stdout(run_client, call):
    run_client(f"{call}; assert os.readlink('/proc/self/fd/1') == os.devnull")


def test_daemon_can_reopen_stdout_after_connect(run_client, tmp_path):
    run_client("os.open('output', os.O_WRONLY | os.O_CREAT); store.get('a'); print('started')")
    assert (tmp_path / "output").read_text() == "started\n"


def test_restore_with_umask_zero_creates_nothing_world_writable(tmp_path):
    with tenure.open(tmp_path / "data", config=STABLE) as store:
        store["a"] = b"1"
    for arguments in ("backup copy --url data", "restore copy parent/restored"):
        subprocess.run([sys.executable, "-m", "tenure", *arguments.split()], cwd=tmp_path, umask=0, check=True)
    assert [path for path in tmp_path.rglob("*") if path.stat().st_mode & 0o002] == []

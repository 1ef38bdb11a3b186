"""Runs the shop and site examples as on macOS or Windows: first their tests, then their servers on `memory://`.

CI runs this on those systems, and `tests/package/test_client_wheel.py` runs it on Linux. It uses the installed tenure
and avoids the test harness, which needs Linux.
"""

import contextlib
import http.client
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

EXAMPLES = Path(__file__).resolve().parent.parent / "examples"
HANG_S = 120


def ask(port, method, path):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=HANG_S)) as connection:
        connection.request(method, path)
        return connection.getresponse().read().decode()


@contextlib.contextmanager
def serving(folder, *arguments):
    """Start a server and yield its port. Check that it warns once that data is not persisted."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    command, log = [sys.executable, *arguments, str(port)], folder / "log"
    with log.open("w") as output:
        variables = os.environ | {"TENURE_URL": "memory://"}
        server = subprocess.Popen(command, cwd=folder, env=variables, stdout=output, stderr=output)
    try:
        deadline = time.monotonic() + HANG_S
        while True:
            with contextlib.suppress(ConnectionError):
                ask(port, "GET", "/ready")
                break
            assert server.poll() is None
            assert time.monotonic() < deadline
            time.sleep(0.1)
        yield port
    finally:
        server.kill()
        server.wait()
        print(log.read_text())
    assert log.read_text().count("its data is lost") == 1
    assert "Traceback" not in log.read_text()
    assert not (folder / "data").exists()


def main(home):
    ignore = shutil.ignore_patterns("data")
    shop, site = (shutil.copytree(EXAMPLES / name, home / name, ignore=ignore) for name in ("shop", "site"))
    subprocess.run([sys.executable, "-m", "pytest", "-q"], cwd=shop, check=True, timeout=HANG_S)
    subprocess.run([sys.executable, "manage.py", "test"], cwd=site, check=True, timeout=HANG_S)
    with serving(shop, "-m", "uvicorn", "app:app", "--loop", "asyncio", "--port") as port:
        assert ask(port, "POST", "/stock/tea?count=1") == "1"
        assert ask(port, "POST", "/orders/tea") == "1"
        assert "sold out" in ask(port, "POST", "/orders/tea")
    with serving(site, "manage.py", "runserver", "--noreload") as port:
        for visit in (1, 2):
            assert ask(port, "GET", "/") == f"Welcome\nvisit {visit} of the site, and 1 of yours\n"
        assert ask(port, "GET", "/statistics") == "{}"


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:
        main(Path(name))

"""Starts three bank replicas as local processes. Ctrl-C stops them."""

import argparse
import signal
import subprocess
import sys
from pathlib import Path


def main() -> None:
    """Run the members until they all exit."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--http", nargs=3, default=["8001", "8002", "8003"], metavar="PORT")
    parser.add_argument("--peers", nargs=3, default=["7101", "7102", "7103"], metavar="PORT")
    parser.add_argument("--directory", type=Path, default=Path("data"))
    given = parser.parse_args()
    service = [sys.executable, str(Path(__file__).with_name("service.py"))]
    service += ["--members", *(f"127.0.0.1:{port}" for port in given.peers)]
    for ending in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(ending, signal.default_int_handler)
    members = []
    try:
        for number, port in enumerate(given.http, 1):
            own = ["--id", str(number), "--http", port, "--directory", str(given.directory / str(number))]
            # Use a separate process group, so that a member gets only our SIGTERM and can shut down cleanly.
            members.append(member := subprocess.Popen([*service, *own], process_group=0))
            sys.stdout.write(f"member {number} is process {member.pid}: http://127.0.0.1:{port}/accounts\n")
        sys.stdout.flush()
        for member in members:
            member.wait()
    except KeyboardInterrupt:
        pass
    finally:
        for member in members:
            member.terminate()
        for member in members:
            member.wait()


if __name__ == "__main__":
    main()

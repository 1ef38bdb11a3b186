"""Measures gunicorn throughput (three instances, four workers each) with and without a flag read per request.

Needs gunicorn and wrk. Routes are measured alternately, with all instances under load at once. The target is that a
plain read costs at most 3% of throughput with `reads="everywhere"`.
"""

import re
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))  # for importing the fault tests' web service

import options
from tests.faults.web_service import WORKERS, web_service

ROUTES = {"/plain": "no read", "/flag": "get(max_age=0.5)", "/exact": "get()"}


def requests_per_s(url: str) -> float:
    """Run wrk against one instance for a second."""
    command = ["wrk", "--threads=1", f"--connections={WORKERS}", "--duration=1s", url]
    report = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    rate = re.search(r"Requests/sec:\s*([\d.]+)", report)
    if rate is None or "Non-2xx" in report:
        raise RuntimeError(f"requests have failed:\n{report}")
    return float(rate[1])


def main(rounds: int) -> None:
    """Print each route's median throughput."""
    rates: dict[str, list[float]] = {route: [] for route in ROUTES}
    with tempfile.TemporaryDirectory() as folder, web_service(Path(folder)) as instances, ThreadPoolExecutor(3) as pool:
        instances[0].ask("/release")
        for _ in range(rounds):
            for route, found in rates.items():
                found.append(sum(pool.map(requests_per_s, [f"http://{one.address}{route}" for one in instances])))
    for route, name in ROUTES.items():
        rate = median(rates[route])
        print(f"{name:18} {rate:8.0f} requests/s  {rate / median(rates['/plain']):6.1%}")


if __name__ == "__main__":
    parser = options.parser(__doc__)
    parser.add_argument("rounds", type=int, nargs="?", default=9)
    main(options.parse(parser, rounds=1).rounds)

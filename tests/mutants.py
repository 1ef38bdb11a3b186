"""Measures how many small changes to a module its unit tests notice. mutmut makes the changes, and runs the tests.

`make mutants` runs this. Each module is copied to a folder of its own in `build/mutants`, and tested only by its own
test file. `survivors.diff` in that folder shows the changes that no test has noticed.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.harness.tree import ROOT

MIN_SCORE = 0.85
# Each module in `src/tenure`, and its test file in `tests/unit`.
MODULES = {
    "_api/cross_group/two_phase_commit.py": "api/test_two_phase_commit.py",
    "_api/eviction_marks.py": "api/test_eviction_marks.py",
    "_api/retry_history.py": "api/test_retry_history.py",
    "_api/lease_waits.py": "api/test_lease_waits.py",
    "_api/turns.py": "api/test_turns.py",
    "_api/watching/merged.py": "api/test_merged_subscription.py",
    "_remote/attempts.py": "remote/test_attempts.py",
    "_services/locks/renewal_batches.py": "services/test_renewals.py",
    "_services/locks/renewals.py": "services/test_renewals.py",
    "_services/schedules/plans.py": "services/test_plans.py",
    "_services/schedules/runner.py": "services/test_runner.py",
    "django/_cache_prefixes.py": "django/test_cache_prefixes.py",
    "engine/_machines/code_history.py": "engine/test_code_history.py",
    "engine/_machines/comparisons.py": "engine/test_comparisons.py",
    "migration/comparison.py": "migration/test_comparison.py",
    "migration/copying.py": "migration/test_copying.py",
    "migration/early_ttls.py": "migration/test_early_ttls.py",
    "migration/following.py": "migration/test_following.py",
    "migration/held_ttls.py": "migration/test_held_ttls.py",
    "migration/mirroring.py": "migration/test_mirroring.py",
    "migration/replay.py": "migration/test_replay.py",
    "migration/rewrites.py": "migration/test_rewrites.py",
    "migration/skipped_keys.py": "migration/test_skipped_keys.py",
    "migration/written_keys.py": "migration/test_written_keys.py",
}
MESSAGE_PATTERNS = [  # of lines that only build a message
    r"logger\.\w+\(|warn_throttled\(|progress\.(begin|advance)\(",
    r'"[^"]*[a-z}] [a-z]+ [^"]*"',  # a sentence
    r"raise \w+\(\w+_ERROR\b",
]
# pytest starts once for each mutant, so it loads nothing that these tests can do without.
PYTEST_OPTIONS = [
    *("--import-mode=importlib", "--confcutdir=tests/unit", "--disable-plugin-autoload", "--assert=plain", "--tb=no"),
    *("-p", "no:cacheprovider", "-p", "no:faulthandler", "-p", "no:unraisableexception"),
]
UNNOTICED = (0, 5, 33)  # mutmut's exit codes for a mutant that has passed the tests, or that no test has reached
SHOW_MUTANTS = """
import sys
from mutmut.mutation.diff_apply import get_diff_for_mutant
for name in sys.argv[2:]:
    print(f"# {name}\\n{get_diff_for_mutant(name, path=sys.argv[1])}")
"""


def prepare(module: str) -> Path:
    """Create a project in which mutmut sees only this module and its tests."""
    folder = ROOT / "build" / "mutants" / Path(module).stem
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    for name in ("src", "tests"):
        (folder / name).symlink_to(ROOT / name)
    settings = {
        "source_paths": ["src/tenure"],
        "only_mutate": [f"src/tenure/{module}"],
        "do_not_mutate_patterns": MESSAGE_PATTERNS,
        "pytest_add_cli_args_test_selection": [f"tests/unit/{MODULES[module]}"],
        "use_git_change_detection": False,
    }
    lines = ["[tool.pytest]", f"addopts = {json.dumps(PYTEST_OPTIONS)}", "[tool.mutmut]"]
    lines += (f"{name} = {json.dumps(value)}" for name, value in settings.items())
    (folder / "pyproject.toml").write_text("\n".join(lines))
    return folder


def measure(module: str, jobs: int) -> tuple[int, int]:
    """Return how many of the module's mutants were caught, and how many there are."""
    folder, source = prepare(module), f"src/tenure/{module}"
    command = [sys.executable, "-m", "mutmut", "run", f"--max-children={jobs}"]
    ran = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    if ran.returncode != 0:
        sys.exit(f"mutmut failed on {module}:\n{ran.stdout[-4000:]}{ran.stderr}")
    codes = json.loads((folder / "mutants" / f"{source}.meta").read_text())["exit_code_by_key"]
    survivors = [name for name, code in codes.items() if code is None or code in UNNOTICED]
    with (folder / "survivors.diff").open("w") as file:
        subprocess.run([sys.executable, "-c", SHOW_MUTANTS, source, *survivors], cwd=folder, stdout=file, check=True)
    shutil.rmtree(folder / "mutants")
    return len(codes) - len(survivors), len(codes)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.mutants", description=__doc__)
    by_name = {Path(module).stem: module for module in MODULES}
    parser.add_argument("names", nargs="*", choices=by_name, metavar="NAME", help="a module, such as turns")
    parser.add_argument("--jobs", type=int, default=os.process_cpu_count(), help="how many mutants run at once")
    options = parser.parse_args()
    scores = []
    for name in options.names or by_name:
        caught, total = measure(by_name[name], options.jobs)
        scores.append(caught / total)
        print(f"{scores[-1]:6.1%} {caught:4} of {total:<4} {by_name[name]}", flush=True)
    if has_failed := min(scores) < MIN_SCORE:
        print(f"A score is below {MIN_SCORE:.0%}: see build/mutants/NAME/survivors.diff.")
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())

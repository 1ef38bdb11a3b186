"""Runs tests against the instrumented copies of the compiled modules. `python -m tests.sanitized thread tests/unit`

`make tsan` and `make asan` build the modules and run this script. Each test folder runs separately, so that a crash
does not affect the others. Sanitizers write one report file per process. Any report fails the run, even if a test
killed that process or ignored its exit status.

Descendant processes are also monitored. The run fails if one of them loads an uninstrumented tenure module.

The exit status is 66 in both cases, and otherwise the status of the first failed pytest run.
"""

import argparse
import contextlib
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import threading
import time
from collections import Counter
from pathlib import Path

from tests.harness.compiled_sources import ROOT, compiled_modules
from tests.release_check.programs import Missing, install, programs_folder

REPORTED = 66
LIBRARIES = {"thread": ("libtsan.so",), "address": ("libasan.so", "libubsan.so")}
FOLDERS = {"thread": "tsan", "address": "asan"}
POLL_S = 0.5
SHOWN = 20
MAPPED = re.compile(r"\s(/.+\.so)$", re.MULTILINE)
MODULES = tuple(f"/{name.replace('.', '/')}{sysconfig.get_config_var('EXT_SUFFIX')}" for name in compiled_modules())
SUMMARY = re.compile(r"^(?:SUMMARY: .*|.*runtime error: .*|.*FATAL: .*)$", re.MULTILINE)
PROCESS = re.compile(r"^==\d+==|\(pid=\d+\)", re.MULTILINE)
# When ASan is loaded, UBSan's report path option is applied to ASan instead, so set the path directly.
TELL_UBSAN = """
#include <dlfcn.h>
#include <stdlib.h>
__attribute__((constructor)) static void tell(void) {
    void *library = dlopen("libubsan.so.1", RTLD_LAZY | RTLD_NOLOAD);
    void *set = library ? dlsym(library, "__sanitizer_set_report_path") : 0;
    const char *path = getenv("UBSAN_REPORTS");
    if (set && path) ((void (*)(const char *))set)(path);
}
"""


# glibc frees an exited thread's TLS from another thread, under a lock that TSan cannot see.
EXCUSED = "race:_dl_deallocate_tls\n"


def ask_gcc(option: str) -> str:
    return subprocess.run(["gcc", option], capture_output=True, text=True, check=True).stdout.strip()


def libraries_for_forks() -> Path | None:
    """Return a folder with the ASan runtime from gcc 15 or later, if the compiler's own is older.

    With older runtimes, a child hangs if it is forked while another thread holds the allocator lock. The runtimes are
    compatible from gcc 12 on.
    """
    if not 12 <= int(ask_gcc("-dumpversion").partition(".")[0]) < 15:
        return None
    environment = programs_folder() / "libsanitizer"
    if not (environment / "lib" / "libasan.so.8").exists():
        try:
            install("libsanitizer>=15", environment)
        except Missing as error:
            print(f"A test that forks may hang with this compiler's AddressSanitizer: {error}", flush=True)
            return None
    return environment / "lib"


def preloaded(sanitizer: str, build: Path, libraries: Path | None) -> list[str]:
    """Return the libraries to preload, in order, including the shim that sets UBSan's report path."""
    found = [
        str(libraries / name) if libraries else ask_gcc(f"-print-file-name={name}") for name in LIBRARIES[sanitizer]
    ]
    if sanitizer == "address":
        tell = str(build / "tell_ubsan.so")
        compiler = ["gcc", "-shared", "-fPIC", "-x", "c", "-", "-o", tell, "-ldl"]
        subprocess.run(compiler, input=TELL_UBSAN, text=True, check=True)
        found.append(tell)
    return found


def environment(sanitizer: str, build: Path, reports: Path, libraries: Path | None = None) -> dict[str, str]:
    """Return the environment for test processes, with the instrumented modules first on the path."""
    log = f"log_path={reports / 'report'}"
    excused = build / "suppressions"
    excused.write_text(EXCUSED)
    options = {
        "thread": {
            # If a module's TLS block starts 16 bytes into a page, gcc's TSan misreads the preceding bytes as a header
            # and can crash. The interceptor is unnecessary, since these blocks come from `malloc`.
            "TSAN_OPTIONS": (
                f"exitcode={REPORTED} {log} suppressions={excused} die_after_fork=0 intercept_tls_get_addr=0"
            ),
        },
        "address": {
            # Python does not free its memory at exit. Oversized allocations must return null, as they do without ASan.
            # Lua measures its depth by the addresses of local variables, so these must stay on the real stack.
            "ASAN_OPTIONS": (
                f"detect_leaks=0 allocator_may_return_null=1 detect_stack_use_after_return=0 exitcode={REPORTED} {log}"
            ),
            "UBSAN_OPTIONS": f"print_stacktrace=1 exitcode={REPORTED}",
            "UBSAN_REPORTS": f"{reports / 'undefined'}",
            # also check Python's own allocations, if the build allows it
            **({} if sysconfig.get_config_var("Py_GIL_DISABLED") else {"PYTHONMALLOC": "malloc"}),
        },
    }[sanitizer]
    preload = " ".join(preloaded(sanitizer, build, libraries))
    return {
        **os.environ,
        **options,
        "PYTHONPATH": str(build / "lib"),
        "LD_PRELOAD": preload,
        "TENURE_SANITIZED": sanitizer,
    }


def ancestry() -> dict[int, int]:
    """Map each pid to its parent's pid."""
    parents = {}
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            with contextlib.suppress(OSError):
                # The name may contain any character. It is followed by the state and the parent's pid.
                parents[int(entry.name)] = int((entry / "stat").read_text().rpartition(")")[2].split()[1])
    return parents


class Watch(threading.Thread):
    """Checks which modules the descendants of this process have loaded."""

    def __init__(self, library: Path) -> None:
        super().__init__(name="watch", daemon=True)
        self.library = f"{library}/"
        self.over = threading.Event()
        self.instrumented: set[int] = set()
        self.strangers: dict[int, str] = {}

    def run(self) -> None:
        while not self.over.wait(POLL_S):
            parents = ancestry()
            for pid in parents:
                if self.is_ours(pid, parents):
                    self.look_at(pid)

    @staticmethod
    def is_ours(pid: int, parents: dict[int, int]) -> bool:
        while pid in parents:
            pid = parents[pid]
            if pid == os.getpid():
                return True
        return False

    def look_at(self, pid: int) -> None:
        with contextlib.suppress(OSError):
            mapped = set(MAPPED.findall(Path(f"/proc/{pid}/maps").read_text()))
            modules = {path for path in mapped if path.endswith(MODULES)}
            elsewhere = {module for module in modules if not module.startswith(self.library)}
            if elsewhere and pid not in self.strangers:
                command = Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
                self.strangers[pid] = f"{min(elsewhere)}\n    in {command[:300]}"
            elif modules and not elsewhere:
                self.instrumented.add(pid)


def show(reports: Path) -> int:
    """Print each distinct report once. Returns how many processes reported."""
    files = [path for path in sorted(reports.iterdir()) if path.read_text(errors="replace").strip()]
    seen: Counter[str] = Counter()
    for path in files:
        text = path.read_text(errors="replace")
        kind = "\n".join(sorted(set(SUMMARY.findall(PROCESS.sub("", text))))) or text[:200]
        seen[kind] += 1
        if seen[kind] == 1 and len(seen) <= SHOWN:
            print(f"\n---- {path.relative_to(ROOT)}\n{text.rstrip()}", flush=True)
    if files:
        print("\n---- in short: how many processes reported what")
        for kind, count in seen.most_common():
            print(f"{count}: {kind}")
    return len(files)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("sanitizer", choices=sorted(FOLDERS))
    parser.add_argument("tests", nargs="+", help="folders or files; each is a run of its own")
    parser.add_argument("--pytest-args", default="", help="more arguments of pytest, as one word")
    arguments = parser.parse_args()
    build = ROOT / "build" / FOLDERS[arguments.sanitizer]
    reports = build / "reports"
    shutil.rmtree(reports, ignore_errors=True)
    reports.mkdir(parents=True)
    watch = Watch(build / "lib")
    watch.start()
    libraries = libraries_for_forks() if arguments.sanitizer == "address" else None
    variables = environment(arguments.sanitizer, build, reports, libraries)
    status = 0
    for tests in arguments.tests:
        began = time.monotonic()
        code = subprocess.run(
            [
                *(sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--timeout", "300"),
                *("-o", "faulthandler_timeout=3030"),  # just above the size test's 3000 s timeout
                *("-m", "not figures and not uninstrumented", tests, *arguments.pytest_args.split()),
            ],
            cwd=ROOT,
            env=variables,
            check=False,
        ).returncode
        print(f"{tests}: exit status {code} after {time.monotonic() - began:.0f} s", flush=True)
        status = status or code
    watch.over.set()
    watch.join()
    reported = show(reports)
    for stranger in watch.strangers.values():
        print(f"\n---- a process that is not instrumented: {stranger}")
    seen, others = len(watch.instrumented), len(watch.strangers)
    print(f"\n{seen} instrumented processes were seen, {others} others; {reported} reported")
    if reported or watch.strangers:
        return REPORTED
    return status if status >= 0 else 128 - status


if __name__ == "__main__":
    sys.exit(main())

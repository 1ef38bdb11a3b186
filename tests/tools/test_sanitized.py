"""`make tsan` and `make asan` detect sanitizer reports and uninstrumented modules in child processes."""

import subprocess
import sys
from pathlib import Path

import pytest
from tests import sanitized
from tests.harness.waiting import wait_until

import tenure

MISTAKES = """
#include <pthread.h>
#include <sched.h>
#include <string.h>
#include <stdlib.h>
long number, written;
int shift = 40;
static void *body(void *unused) { number++; __atomic_store_n(&written, 1, __ATOMIC_RELAXED); return unused; }
void thread(void) {
    pthread_t other;
    pthread_create(&other, 0, body, 0);
    /* The sanitizer can miss two accesses at the same instant. A relaxed flag separates them, but they still race. */
    while (!__atomic_load_n(&written, __ATOMIC_RELAXED)) sched_yield();
    number++;
    pthread_join(other, 0);
}
void heap(void) { char *memory = malloc(8); memset(memory, 0, shift); free(memory); }
void undefined(void) { number = (int)number << shift; }
"""
FLAGS = {"thread": "-fsanitize=thread", "address": "-fsanitize=address,undefined"}


@pytest.mark.uninstrumented
@pytest.mark.parametrize(
    ("sanitizer", "mistake", "said"),
    [
        ("thread", "thread", "data race"),
        ("address", "heap", "heap-buffer-overflow"),
        ("address", "undefined", "shift exponent 40 is too large"),
    ],
)
def test_sanitizer_report_is_found_even_if_child_stderr_is_discarded(
    tmp_path, monkeypatch, capsys, sanitizer, mistake, said
):
    monkeypatch.setattr(sanitized, "ROOT", tmp_path)
    reports = tmp_path / "reports"
    reports.mkdir()
    library = tmp_path / "mistakes.so"
    compiler = ["gcc", "-shared", "-fPIC", "-g", "-x", "c", "-", "-o", str(library), FLAGS[sanitizer], "-pthread"]
    flags = ["-fno-sanitize-recover=undefined"] if sanitizer == "address" else []
    subprocess.run([*compiler, *flags], input=MISTAKES, text=True, check=True)
    child = f"import ctypes; ctypes.CDLL({str(library)!r}).{mistake}()"
    parent = f"import subprocess, sys; subprocess.run([sys.executable, '-c', {child!r}], stderr=subprocess.DEVNULL)"
    variables = sanitized.environment(sanitizer, tmp_path, reports)
    subprocess.run([sys.executable, "-c", parent], env=variables, check=True, cwd=tmp_path)
    assert sanitized.show(reports) == 1
    assert said in capsys.readouterr().out


THREAD_LOCAL = """
#include <stdlib.h>
__thread char variables[16];
static __attribute__((noinline)) long first_use(void) { return (long)variables; }
long offset_in_page(void) {
    for (int count = 0; count < 10000; count++) {
        long *neighbour = malloc(16);
        neighbour[0] = 0x7b5000055400;
        neighbour[1] = 0xa0d4b5000;
        if (count > 5000 && (long)neighbour % 4096 == 0) break;
    }
    return first_use() % 4096;
}
"""


@pytest.mark.uninstrumented
def test_thread_locals_near_a_page_start_cause_no_false_report(tmp_path):
    """The sanitizer can misread the preceding allocation as the size and address of the thread-local block."""
    reports = tmp_path / "reports"
    reports.mkdir()
    library = tmp_path / "thread_local.so"
    compiler = ["gcc", "-shared", "-fPIC", "-x", "c", "-", "-o", str(library), FLAGS["thread"]]
    subprocess.run(compiler, input=THREAD_LOCAL, text=True, check=True)
    program = f"import ctypes; print(ctypes.CDLL({str(library)!r}).offset_in_page())"
    variables = sanitized.environment("thread", tmp_path, reports)
    ended = subprocess.run(
        [sys.executable, "-c", program], env=variables, stdout=subprocess.PIPE, text=True, check=False
    )
    assert [report.read_text() for report in reports.iterdir()] == []
    assert ended.stdout == "16\n"


def test_blank_report_file_is_ignored(tmp_path, capsys):
    (tmp_path / "report.1").write_text("\n")
    assert sanitized.show(tmp_path) == 0
    assert capsys.readouterr().out == ""


@pytest.mark.parametrize("ours", [True, False])
def test_child_process_with_uninstrumented_modules_is_detected(tmp_path, ours):
    """A sanitizer run that loads the wrong build would pass without checking anything."""
    packages = Path(tenure.__file__).parents[1]
    watch = sanitized.Watch(packages if ours else tmp_path)
    program = "import sys, tenure._core.clock; sys.stdin.read()"
    child = subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE)
    try:
        watch.start()
        wait_until(lambda: child.pid in watch.instrumented | watch.strangers.keys(), "the process is seen")
    finally:
        watch.over.set()
        watch.join()
        child.communicate()
    assert (child.pid in watch.instrumented, child.pid in watch.strangers) == (ours, not ours)

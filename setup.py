"""Builds the compiled core.

Every `cython/tenure/**/X.pyx` becomes the extension module of the same dotted name. The pure Raft sources are built a
second time under `tenure._dev.proof.raft`, and the host's evaluator as `tenure._dev.proof.evaluator`, with the guard
switches compiled in (TENURE_PROOF): these copies are what the simulator checks, and no production module links them.
The forwarder and its neighbours are copied to `tenure._dev.forwarding` likewise, for the seeded test of repetition.

Cython runs when `build_ext` does, so that metadata and source distributions cost nothing.

A wheel carries the product: of `tenure._dev` only what `tenure.sim` needs, and nothing that only a debugger reads.

Environment:
    TENURE_JOBS=N                    translate or compile N modules at a time (default: the cores this process may use)
    TENURE_ONLY=_core,_raft          build only modules whose name below `tenure.` starts with one of these
    TENURE_ONLY=for-tests            build only what a wheel leaves out, so that the tests can judge an installed one
    TENURE_SANITIZE=thread|address   instrument our modules (run under LD_PRELOAD of the sanitizer's library)
    TENURE_SANITIZE=fuzz             the same with coverage, for clang (CC, CXX): `python -m tests.fuzz` sees to it
    CYTHON_CACHE_DIR=DIR             keep what Cython translated there, for other builds (ccache does it for g++)
    TENURE_QUICK=1                   compile without optimization: for tests that ask whether it compiles and works
    TENURE_CLIENT_ONLY=1             compile nothing, as on other systems than Linux: a wheel for `tenure.connect`
    TENURE_ABI3=1                    build for the stable ABI: for this CPython and later ones (3.12+, with the GIL)
    TENURE_WITHOUT_EXPIRY_CHECK=1    UNSAFE: leases never expire. For the test in tests/faults/ that must fail
                                     without the check; only `build_ext` into build/unguarded accepts it
"""

from __future__ import annotations

import functools
import gc
import hashlib
import multiprocessing
import os
import platform
import re
import runpy
import shutil
import subprocess
import sys
import sysconfig
import threading
import time
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING

from setuptools import Distribution, Extension, setup
from setuptools.command.bdist_wheel import bdist_wheel
from setuptools.command.build_ext import build_ext
from setuptools.command.build_py import build_py
from setuptools.errors import CompileError
from setuptools.modified import newer_group

if TYPE_CHECKING:
    from multiprocessing.process import BaseProcess
    from multiprocessing.synchronize import Semaphore

    from Cython.Compiler.Main import CompilationOptions, Context

ROOT = Path(__file__).resolve().parent
SOURCES = Path("cython")
PACKAGES = Path("src")
GENERATED = Path("build/cython")
PROOF_SOURCES = GENERATED / "proof"
TRANSLATED = Path(os.environ.get("CYTHON_CACHE_DIR") or "build/translated")
PRECOMPILED = "precompiled.hpp"  # for the modules of its folder, and of those below that have none
PUBLIC_INTERFACE = ("capi.pxd", "capi.hpp")
VERSION_FILE = PACKAGES / "tenure" / "_version.py"
RAFT_DRIVERS = SOURCES / "tenure" / "_dev" / "raft"
CLIENT_ONLY = os.environ.get("TENURE_CLIENT_ONLY") == "1" or sys.platform != "linux"
UNSUPPORTED = (
    "The compiled core runs on Linux alone. On macOS and Windows, `pip install .` installs the client; run members in "
    "a container (`docker run --rm -it python:3.13 bash`) or under WSL 2."
)

COMPILE = [
    "-std=c++17",
    "-O2",
    "-g0",
    "-fno-plt",  # a call into libc touches one page less
    "-fno-strict-aliasing",
    "-fvisibility=hidden",
    "-Wall",
    "-Wextra",
    "-Wno-unused-parameter",
    "-Wno-unused-function",
    "-Wno-missing-field-initializers",
    *([] if platform.machine() == "x86_64" else ["-fsigned-char"]),  # as on x86-64, where the tests run
]
# Modules that run at the start, on a change of members, after a failure or for an operator, never for each request.
RARELY_RUN = {
    "_host": "host",
    "_host/peers": "group_sync",
    "_host/python": "host_core options",
    "_host/state": "roster",
    "_net": "handshake openssl peer_authentication resolver route",
    "_raft": "changer conf_change",
    "_redis/commands": "introspection stream_info",
    "_redis/connections": "edge",
    "_redis/connections/local": "acl client_commands command_docs info operator_commands routing_tips",
    "_redis/connections/routing": "sentinel",
    "_redis/scripting": "lua",
    "_redis/users": "user_changes",
    "_storage": "directory error inspection time_note",
    "_store": "first_release host_driver store_driver",
}
LITTLE_OPTIMIZATION = "-Og"  # compiles in little more than half the time
SANITIZERS = {
    "thread": ["-fsanitize=thread", "-g"],
    "address": ["-fsanitize=address,undefined", "-fno-sanitize-recover=undefined", "-g"],
    "fuzz": [
        "-fsanitize=fuzzer-no-link,address,undefined",
        "-fno-sanitize=function,vptr",
        "-fno-sanitize-recover=undefined",
        "-shared-libasan",
        "-w",  # warnings are g++'s to give
        # These shorten the build. The macro marks code that runs once, at import.
        "-O1",
        "-gline-tables-only",
        '-DCYTHON_SMALL_CODE=__attribute__((optnone, no_sanitize("address", "undefined", "coverage")))',
    ],
}
DIRECTIVES = {
    "language_level": 3,
    "binding": False,
    "embedsignature": True,
    "embedsignature.format": "clinic",
    "emit_code_comments": False,
    "auto_pickle": False,
    "boundscheck": False,
    "wraparound": False,
    "cdivision": True,
    "initializedcheck": False,
    "freethreading_compatible": True,
    "legacy_implicit_noexcept": False,
}
ABI3 = os.environ.get("TENURE_ABI3") == "1"
ABI3_VERSION = (3, 12)
# A wheel claims no older interpreter than the one that builds it: older ones do not find the modules that 3.15 names.
ABI3_TAG = "cp{}{}".format(*sys.version_info)
WITHOUT_EXPIRY_CHECK = os.environ.get("TENURE_WITHOUT_EXPIRY_CHECK") == "1"
UNGUARDED = Path("build/unguarded")
# Modules that the copies for the simulator use in the place of others.
PROOF_NAMES = dict.fromkeys(("tenure._raft", "tenure._dev.raft"), "tenure._dev.proof.raft")
STAGE_NAMES = dict.fromkeys(
    ("tenure._host.group.member", "tenure._core.clock", "tenure._core.fence"), "tenure._dev.proof.stage"
)
# The same for the copies that the seeded test of repetition runs.
FORWARDING = ("evaluator", "forwarder", "peer_requests")
FORWARDING_NAMES = {f"tenure._host.requests.{name}": f"tenure._dev.forwarding.{name}" for name in FORWARDING} | {
    f"tenure.{name}": "tenure._dev.forwarding.stage"
    for name in ("_host.group.member", "_core.clock", "_core.fence", "_net.transport", "_raft.raft", "_raft.group_time")
}
CIMPORT = re.compile(r"^[ \t]*(?:from (tenure[\w.]+) cimport|cimport (tenure[\w.]+))", re.MULTILINE)
LIBRARY_CIMPORT = re.compile(r"^from ((?:libc|libcpp|posix)\.\w+) cimport", re.MULTILINE)
INCLUDE = re.compile(r'(?:include|cdef extern from)\s+"(tenure/[^"]+)"')
TELL_S = 15.0
POLL_S = 0.05  # how soon a core that has become free is used again


def jobs() -> int:
    """How many modules to translate or compile at a time."""
    return int(os.environ.get("TENURE_JOBS") or len(os.sched_getaffinity(0)))


def require_linux() -> None:
    """End in one sentence where a compiler would end in hundreds."""
    if sys.platform != "linux":
        raise SystemExit(UNSUPPORTED)


def is_for_tests(name: str) -> bool:
    """Whether a wheel leaves out the package or module of this dotted name."""
    package, _, module = name.rpartition(".")
    if package == "tenure._dev.proof.raft":
        return (RAFT_DRIVERS / f"{module}.pyx").exists()
    return name.startswith("tenure._dev.") and not name.startswith("tenure._dev.proof")


def stubs_for_tests(modules: list[Extension]) -> dict[str, list[str]]:
    """The stubs of modules that a wheel leaves out, by package."""
    found: dict[str, list[str]] = {}
    for name in filter(is_for_tests, (module.name for module in modules)):
        package, _, module = name.rpartition(".")
        found.setdefault(package, []).append(f"{module}.pyi")
    return found


def replace_file(path: Path, text: str) -> None:
    """Write `path` if it says something else, at one stroke: processes that start from this checkout read it."""
    if not path.exists() or path.read_text("utf-8") != text:
        fresh = path.with_suffix(f".{os.getpid()}")
        fresh.write_text(text, "utf-8")
        fresh.replace(path)


def copy_source(source: Path, target: Path, names: dict[str, str]) -> None:
    """Copy a source, with other names of modules in it.

    The copy gets the time stamp, so that an incremental build stays incremental and a later edit is seen.
    """
    text = source.read_text("utf-8")
    for name, other in names.items():
        text = re.sub(rf"\b{re.escape(name)}\b", other, text)
    modified_ns = source.stat().st_mtime_ns
    if not target.exists() or target.stat().st_mtime_ns != modified_ns or target.read_text("utf-8") != text:
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_text(text, "utf-8")
        os.utime(target, ns=(modified_ns, modified_ns))


def generate_proof_sources() -> None:
    """Copy what the simulators check, sources and stubs, under other names: `_raft`, and parts of the host."""
    for source_root, target_root, suffixes in (
        (SOURCES, PROOF_SOURCES, {".pyx", ".pxd", ".hpp"}),
        (PACKAGES, PACKAGES, {".pyi"}),
    ):
        target_folder = target_root / "tenure" / "_dev" / "proof" / "raft"
        wanted = set()
        for source in (*source_root.glob("tenure/_raft/*"), *source_root.glob("tenure/_dev/raft/*")):
            if source.suffix in suffixes:
                copy_source(source, target_folder / source.name, PROOF_NAMES)
                wanted.add(source.name)
        for stale in target_folder.iterdir() if target_folder.exists() else ():
            if stale.suffix in suffixes and stale.name not in wanted:
                stale.unlink()
        for source in (source_root / "tenure" / "_host" / "requests").glob("evaluator.*"):
            if source.suffix in suffixes:
                copy_source(source, target_root / "tenure" / "_dev" / "proof" / source.name, PROOF_NAMES | STAGE_NAMES)
    for name in FORWARDING:
        for source in (SOURCES / "tenure" / "_host" / "requests").glob(f"{name}.p[xy][dx]"):
            copy_source(source, PROOF_SOURCES / "tenure" / "_dev" / "forwarding" / source.name, FORWARDING_NAMES)


def remove_orphans() -> None:
    """Delete the modules that were built in place from sources that have moved. They would hide their successors."""
    for built in PACKAGES.rglob("*.so"):
        source = built.relative_to(PACKAGES).with_name(f"{built.name.partition('.')[0]}.pyx")
        if not (SOURCES / source).exists() and not (PROOF_SOURCES / source).exists():
            built.unlink()


def extensions() -> list[Extension]:
    """One module for every `.pyx`, with the switches of the environment."""
    chosen = os.environ.get("TENURE_SANITIZE")
    sanitizer = [*SANITIZERS[chosen], "-fno-omit-frame-pointer"] if chosen else []
    only = tuple(filter(None, os.environ.get("TENURE_ONLY", "").split(",")))
    quick = ["-O0", "-g0"] if os.environ.get("TENURE_QUICK") == "1" else []
    rarely_run = {
        SOURCES / "tenure" / folder / f"{name}.pyx" for folder, names in RARELY_RUN.items() for name in names.split()
    }
    found = []
    for root in (SOURCES, PROOF_SOURCES):
        for source in sorted(root.rglob("*.pyx")):
            name = ".".join(source.relative_to(root).with_suffix("").parts)
            wanted = is_for_tests(name) if only == ("for-tests",) else name.removeprefix("tenure.").startswith(only)
            if only and not wanted:
                continue
            macros: list[tuple[str, str | None]] = []
            if name.startswith("tenure._dev.proof."):
                macros.append(("TENURE_PROOF", "1"))
            if WITHOUT_EXPIRY_CHECK:
                macros.append(("TENURE_WITHOUT_EXPIRY_CHECK", "1"))
            if ABI3:
                macros.append(("Py_LIMITED_API", "0x{:02X}{:02X}0000".format(*ABI3_VERSION)))
            level = [LITTLE_OPTIMIZATION] if source in rarely_run else []
            found.append(
                Extension(
                    name,
                    [str(source)],
                    language="c++",
                    include_dirs=[str(SOURCES)],
                    define_macros=macros,
                    extra_compile_args=[*COMPILE, *level, *sanitizer, *quick],
                    extra_link_args=["-pthread", *sanitizer],
                    py_limited_api=ABI3,
                )
            )
    return found


@functools.cache
def named_in(source: Path) -> set[Path]:
    """The declarations and headers of ours that a source names."""
    text = source.read_text("utf-8")
    names = [f"{(first or second).replace('.', '/')}.pxd" for first, second in CIMPORT.findall(text)]
    candidates = [root / name for name in (*names, *INCLUDE.findall(text)) for root in (SOURCES, PROOF_SOURCES)]
    return set(filter(Path.exists, candidates))


def inputs_of(source: Path) -> list[Path]:
    """Every file of ours that a module is made from.

    `cythonize` would search all of `sys.path` for each cimported name, which takes ten seconds of every build.
    """
    found: set[Path] = set()
    fresh = set(filter(Path.exists, (source, source.with_suffix(".pxd"))))
    while fresh:
        found |= fresh
        fresh = set().union(*map(named_in, fresh)) - found
    return sorted(found)


class Translation:
    """The translation of one module to C++, and its place in the cache."""

    def __init__(self, module: Extension) -> None:
        import Cython

        self.name, self.source = module.name, Path(module.sources[0])
        self.inputs = inputs_of(self.source)
        self.target = GENERATED / "cpp" / self.source.with_suffix(".cpp")
        declarations = (path.with_suffix("").parts for path in self.inputs if path.suffix == ".pxd")
        self.cimports = {".".join(parts[parts.index("tenure") :]) for parts in declarations}
        self.cimports.update(LIBRARY_CIMPORT.findall(self.source.read_text("utf-8")))
        digest = hashlib.sha256(repr((self.name, Cython.__version__, sys.version_info, DIRECTIVES)).encode())
        for path in self.inputs:
            if path.suffix != ".hpp":
                digest.update(hashlib.sha256(path.read_bytes()).digest())
        self.cached = TRANSLATED / f"{digest.hexdigest()}.cpp"

    def take_from_cache(self) -> bool:
        """Use an earlier translation of the same inputs. Returns whether there was one."""
        self.target.parent.mkdir(parents=True, exist_ok=True)
        if not self.cached.exists():
            return False
        replace_file(self.target, self.cached.read_text("utf-8"))
        return True

    def run(self, context: Context | None = None) -> None:
        """Translate, with the declarations that `context` has already read."""
        from Cython.Compiler import Main

        if Main.compile_single(str(self.source), cython_options(self.target), self.name, context=context).num_errors:
            sys.exit(1)
        TRANSLATED.mkdir(parents=True, exist_ok=True)
        replace_file(self.cached, self.target.read_text("utf-8"))


def cython_options(target: Path | None = None) -> CompilationOptions:
    """What Cython is told, for a module whose C++ goes to `target`."""
    from Cython.Compiler import Main

    return Main.CompilationOptions(
        cplus=True,
        include_path=[str(SOURCES), str(PROOF_SOURCES)],
        compiler_directives=dict(DIRECTIVES),
        output_file=target and str(target),
    )


def translate(work: list[Translation]) -> None:
    """Translate modules in this process and its children. Ends the process if Cython reports an error."""
    from Cython.Compiler import Main

    gc.disable()  # Cython allocates millions of objects, and each process ends before they matter
    work[0].run()  # the first module makes Cython load what all others need
    if len(work) > 1:
        free_cores = multiprocessing.get_context("fork").Semaphore(jobs() - 1)
        translate_sharing(work[1:], Main.Context.from_options(cython_options()), set(), free_cores)


def translate_sharing(work: list[Translation], context: Context, known: set[str], cores: Semaphore) -> None:
    """Translate modules that all cimport the declarations `known`, which `context` has read.

    Most of Cython's time goes into the `.pxd` files, and a translation spoils its context for other modules. So this
    reads a file once and forks for the modules that need it. No module sees a file that it would not read itself.

    This process has one core. It lends that to one child at a time and sleeps meanwhile. Each further child needs one
    of the free `cores`. No process waits for a core, so the build goes on even if one was lost with a killed process.
    """
    from multiprocessing.connection import wait

    if len(work) == 1:
        work[0].run(context)
        return
    known = known | read_common(work, context, known)
    waiting = parts_of(work, known)
    running: list[BaseProcess] = []
    failed = False
    while running or waiting:
        if waiting and (not running or cores.acquire(timeout=0)):
            arguments = (waiting.pop(0), context, known, cores)
            running.append(multiprocessing.get_context("fork").Process(target=translate_sharing, args=arguments))
            running[-1].start()
            continue
        wait([child.sentinel for child in running], POLL_S)
        for child in [child for child in running if not child.is_alive()]:
            running.remove(child)
            failed = failed or child.exitcode != 0
            if running:
                cores.release()
    if failed:
        sys.exit(1)


def parts_of(work: list[Translation], known: set[str]) -> list[list[Translation]]:
    """Divide modules so that those of a part share a declaration beyond `known`, the most used one first."""
    parts = []
    while work:
        most_used = Counter(name for module in work for name in sorted(module.cimports - known)).most_common(1)
        parts.append([module for module in work if most_used[0][0] in module.cimports] if most_used else work[:1])
        work = [module for module in work if module not in parts[-1]]
    return parts


def read_common(work: list[Translation], context: Context, known: set[str]) -> set[str]:
    """Read the declarations that all these modules cimport. Returns their names."""
    from Cython.Compiler import Errors

    common = set.intersection(*(module.cimports for module in work)) - known
    Errors.open_listing_file(None)  # errors go to stderr
    for name in sorted(common):
        context.find_module(name)
    if Errors.get_errors_count():
        sys.exit(1)
    return common


class Tenure(Distribution):
    """Tells the package its version, whatever is built of it."""

    def finalize_options(self) -> None:
        super().finalize_options()
        replace_file(VERSION_FILE, f'__version__ = "{self.get_version()}"\n')


class BuildExt(build_ext):
    """Translates the `.pyx` files and compiles them, several at a time."""

    def finalize_options(self) -> None:
        super().finalize_options()
        if sys.exec_prefix != sys.base_exec_prefix:
            # No header comes from the virtual environment, and its name would keep ccache from serving other ones.
            self.include_dirs = [
                folder for folder in self.include_dirs if Path(folder) != Path(sys.exec_prefix, "include")
            ]
        if WITHOUT_EXPIRY_CHECK:
            for folder in (self.build_lib, self.build_temp):
                if self.inplace or not Path(folder).resolve().is_relative_to(ROOT / UNGUARDED):
                    raise SystemExit(f"TENURE_WITHOUT_EXPIRY_CHECK=1 is unsafe: it builds into {UNGUARDED} alone")

    def run(self) -> None:
        require_linux()
        self.parallel = self.parallel or jobs()
        if self.inplace:
            remove_orphans()
        self.translate_all()
        self.finished, self.told_s = 0, time.monotonic()
        self.header_lock = threading.Lock()
        self.compiled_headers: set[Path] = set()
        super().run()

    def translate_all(self) -> None:
        """Give each module its C++ source, and the files whose change makes it out of date."""
        translations = list(map(Translation, self.extensions))
        work = [translation for translation in translations if not translation.take_from_cache()]
        if work:
            print(f"translating {len(work)} modules to C++", file=sys.stderr, flush=True)
            # Not a pool: pip runs this file with `exec`, so its functions cannot be pickled.
            child = multiprocessing.get_context("fork").Process(target=translate, args=(work,))
            child.start()
            child.join()
            if child.exitcode:
                raise CompileError("Cython has failed; its messages are above")
        for module, translation in zip(self.extensions, translations, strict=True):
            module.sources, module.depends = [str(translation.target)], list(map(str, translation.inputs))

    def build_extension(self, ext: Extension) -> None:
        """Compile one module. Now and then a line says how far that is: all of them take minutes."""
        self.forget_other_flags(ext)
        if not (self.force or newer_group([*ext.sources, *ext.depends], self.get_ext_fullpath(ext.name), "newer")):
            return
        ext.extra_compile_args += self.precompile_header(ext)
        super().build_extension(ext)
        self.finished += 1
        if time.monotonic() > self.told_s + TELL_S:
            self.told_s = time.monotonic()
            print(f"compiled {self.finished} of {len(self.extensions)} modules", file=sys.stderr, flush=True)

    def precompile_header(self, ext: Extension) -> list[str]:
        """Compile the common headers for the first module that needs them. Returns the flags that use the result.

        Every build does this anew, so the result always fits the compiler, the interpreter and the flags.
        """
        folders = Path(*ext.name.split(".")).parents
        source = next(filter(Path.exists, (SOURCES / folder / PRECOMPILED for folder in folders)))
        header = Path(self.build_temp) / source
        with self.header_lock:
            if header not in self.compiled_headers:
                header.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy2(source, header)
                macros = [macro for macro in ext.define_macros if not macro[0].startswith("TENURE_")]
                command = [
                    *self.compiler.compiler_so_cxx,
                    *(f"-D{name}={value}" for name, value in macros),
                    *(f"-I{folder}" for folder in (*ext.include_dirs, *self.include_dirs)),
                    *(flag for flag in ext.extra_compile_args if flag != LITTLE_OPTIMIZATION),
                ]
                subprocess.run([*command, "-x", "c++-header", "-c", header, "-o", f"{header}.gch"], check=True)
                self.compiled_headers.add(header)
        return ["-include", str(header), "-fpch-preprocess"]  # ccache needs the last one

    def forget_other_flags(self, ext: Extension) -> None:
        """A module that was compiled in another way is not up to date, as one without optimization."""
        flags = Path(self.build_temp) / f"{ext.name}.flags"
        wanted = " ".join(ext.extra_compile_args)
        if flags.exists() and flags.read_text("utf-8") != wanted:
            Path(self.get_ext_fullpath(ext.name)).unlink(missing_ok=True)
        flags.parent.mkdir(parents=True, exist_ok=True)
        flags.write_text(wanted)


class BuildPy(build_py):
    """Ships the public C interface, `tenure/capi.pxd` and its header, and stubs for the old import paths."""

    def run(self) -> None:
        if WITHOUT_EXPIRY_CHECK:
            raise SystemExit("TENURE_WITHOUT_EXPIRY_CHECK=1 is unsafe: nothing built with it is packaged or installed")
        super().run()
        if not self.editable_mode:
            for source in self.interface():
                target = Path(self.build_lib) / "tenure" / source.name
                target.parent.mkdir(parents=True, exist_ok=True)
                shutil.copyfile(source, target)
            for target, text in self.stubs_of_moved_modules().items():
                target.parent.mkdir(parents=True, exist_ok=True)
                target.write_text(text)

    def get_outputs(self, include_bytecode: bool = True) -> list[str]:
        outputs: list[str] = super().get_outputs(include_bytecode)
        interface = (Path(self.build_lib) / "tenure" / source.name for source in self.interface())
        stubs = () if self.editable_mode else self.stubs_of_moved_modules()
        return [*outputs, *map(str, interface), *map(str, stubs)]

    def stubs_of_moved_modules(self) -> dict[Path, str]:
        """Type checkers do not run the finder that serves these paths."""
        tables = runpy.run_path(str(ROOT / "src" / "tenure" / "_compat" / "paths.py"))
        recorded, stubs = tables["RECORDED"], {}
        for module, successors in recorded.items():
            path = Path(self.build_lib, *module.split("."))
            is_package = any(other.startswith(f"{module}.") for other in recorded)
            names = [successors] if isinstance(successors, str) else successors
            text = "".join(f"from {name} import *\n" for name in names)
            text += "".join(f"{old} = {new}\n" for old, new in tables["RENAMED"].get(module, {}).items())
            stubs[path / "__init__.pyi" if is_package else path.with_suffix(".pyi")] = text
        return stubs

    @staticmethod
    def interface() -> list[Path]:
        sources = (SOURCES / "tenure" / name for name in PUBLIC_INTERFACE)
        return [source for source in sources if source.exists()]


class BDistWheel(bdist_wheel):
    """Packs what users run."""

    def run(self) -> None:
        whole = self.distribution
        whole.exclude_package_data = stubs_for_tests(extensions())
        whole.ext_modules = [module for module in whole.ext_modules if not is_for_tests(module.name)]
        for module in whole.ext_modules:
            module.extra_link_args.append("-Wl,--strip-all")
        whole.packages = [package for package in whole.packages if not is_for_tests(package)]
        # What an earlier build left there would be packed too.
        shutil.rmtree(self.get_finalized_command("build").build_lib, ignore_errors=True)
        super().run()


if ABI3 and (sys.version_info < ABI3_VERSION or sysconfig.get_config_var("Py_GIL_DISABLED")):
    raise SystemExit("TENURE_ABI3=1 needs CPython 3.12 or later with the GIL; build without it for this interpreter")

if __name__ == "__main__":
    os.chdir(ROOT)
    generate_proof_sources()
    setup(
        distclass=Tenure,
        cmdclass={"bdist_wheel": BDistWheel, "build_ext": BuildExt, "build_py": BuildPy},
        ext_modules=[] if CLIENT_ONLY else extensions(),
        options={"bdist_wheel": {"py_limited_api": ABI3_TAG}} if ABI3 else {},
    )

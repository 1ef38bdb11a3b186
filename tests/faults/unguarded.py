"""A build whose leases never expire, cached by source hash in build/unguarded.

It shows that the paused-leader tests can fail. `setup.py` refuses to package or install it. Only modules that check
lease expiry are recompiled; the rest are copied from the source tree.
"""

import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

from tests.harness.compiled_sources import compiled_modules, same_version
from tests.harness.generated_cpp import generated_file, inline_functions_in_use

ROOT = Path(__file__).resolve().parents[2]
UNGUARDED = ROOT / "build" / "unguarded"
CHECK = "_lease_covers"  # the only function that the build flag changes


def source_hash() -> str:
    digest = hashlib.sha256(sys.version.encode())
    for folder, pattern in (("cython", "**/*"), ("src", "**/*.py"), (".", "setup.py")):
        for path in sorted((ROOT / folder).glob(pattern)):
            if path.is_file():
                content = path.read_bytes()
                digest.update(f"{path.relative_to(ROOT)}\0{len(content)}\0".encode() + content)
    return digest.hexdigest()[:16]


def modules_that_check_expiry() -> list[str]:
    """Search the generated C++ for the check. Returns module names without `tenure.`."""
    return [
        name.removeprefix("tenure.")
        for name in compiled_modules()
        if not name.startswith("tenure._dev.")
        and any(function.endswith(CHECK) for function in inline_functions_in_use(generated_file(name)))
    ]


def unguarded_packages() -> Path:
    """Return the unguarded build's import path, rebuilding it if the sources have changed."""
    UNGUARDED.mkdir(parents=True, exist_ok=True)
    with (UNGUARDED / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        key = source_hash()
        folder = UNGUARDED / key
        if (folder / "whole").exists():
            return folder
        for old in UNGUARDED.iterdir():
            if old.is_dir() and old.name not in ("temp", key):
                shutil.rmtree(old)
        shutil.copytree(
            ROOT / "src" / "tenure",
            folder / "tenure",
            dirs_exist_ok=True,
            ignore=shutil.ignore_patterns("__pycache__", "*.pyi"),
        )
        modules = modules_that_check_expiry()
        assert "_core.compiled" in modules
        suffix = sysconfig.get_config_var("EXT_SUFFIX")
        for name in modules:  # so that a copied module cannot mask a failed build
            folder.joinpath("tenure", *name.split(".")).with_suffix(suffix).unlink(missing_ok=True)
        subprocess.run(
            [
                sys.executable,
                "setup.py",
                "--quiet",
                "build_ext",
                "--build-lib",
                str(folder),
                "--build-temp",
                str(UNGUARDED / "temp"),
            ],
            cwd=ROOT,
            env={
                **os.environ,
                **same_version(),
                "TENURE_WITHOUT_EXPIRY_CHECK": "1",
                "TENURE_ONLY": ",".join(modules),
                "TENURE_QUICK": "1",
            },
            check=True,
        )
        (folder / "whole").touch()
        return folder

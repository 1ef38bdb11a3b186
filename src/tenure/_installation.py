"""Detects the compiled core and locates the headers of the C interface.

On systems other than Linux, the wheel contains only the client.
"""

from importlib.util import find_spec
from pathlib import Path

NO_CORE_ERROR = (
    "this installation of tenure has no compiled core, so it cannot run a member. Members run on Linux, including in a "
    "container or in WSL; if no compiled wheel is available, run `pip install .` in the source tree. On this "
    'machine, use `tenure.open("tenure://host:port")` or `tenure.connect` with the Redis address of a member. To '
    "develop without a member, set TENURE_URL=memory:// for a temporary in-process store"
)


def has_compiled_core() -> bool:
    """Return whether the compiled modules are installed, without loading them."""
    try:
        return find_spec("tenure._store.compiled") is not None
    except ModuleNotFoundError:
        return False


def require_compiled_core() -> None:
    """Raise `ImportError` with installation advice if the compiled core is missing."""
    if not has_compiled_core():
        raise ImportError(NO_CORE_ERROR, name="tenure._core")


def get_include() -> str:
    """Return the include directory for `tenure/capi.hpp` and `tenure/capi.pxd`, to pass to a compiler's `-I`.

    Raises:
        FileNotFoundError: this installation has no C interface, as on systems other than Linux.
    """
    package = Path(__file__).resolve().parent
    for folder in (package.parent, package.parent.parent / "cython"):  # editable installs use `cython/`
        if (folder / "tenure" / "capi.hpp").is_file():
            return str(folder)
    raise FileNotFoundError(
        f"the installation in {package} has no capi.hpp: install tenure with its compiled core, which requires Linux"
    )

"""`Origin`: records which top-level code declared a schedule, in order to detect that this code is run again.

That happens when a notebook's cell is rerun, a module is reloaded, or Streamlit reruns a script. It also happens if
`python main.py` calls `uvicorn.run("main:app")`: only the imported copy's ASGI lifespan runs. In each case the program
no longer uses the earlier schedule, and usually cannot stop it.
"""

import os
import sys
from typing import Any, NamedTuple
lazy from types import CodeType

from tenure._process.servers import KNOWN
from tenure._process.stacks import is_called_by, stack_of


class Origin(NamedTuple):
    """One execution of top-level code. `is_served` says whether a server is importing it."""

    variables: dict[str, Any]
    code: CodeType
    file: str
    is_served: bool

    def repeats(self, earlier: Origin) -> bool:
        """Whether this execution takes the place of `earlier`. A script's plain `import main` does not."""
        if self.variables is earlier.variables:
            return self.code is not earlier.code
        has_same_name = self.variables.get("__name__") == earlier.variables.get("__name__")
        return self.file == earlier.file and (has_same_name or self.is_served)


def origin_of_caller() -> Origin | None:
    """Return the innermost top-level code that this thread is executing, if any."""
    frames = stack_of(sys._getframe(1))
    if (load := next((frame for frame in frames if frame.f_code.co_name == "<module>"), None)) is None:
        return None
    file = os.path.realpath(load.f_code.co_filename)
    return Origin(load.f_globals, load.f_code, file, is_called_by(frames, *KNOWN.importing))

"""The command and the code of a server whose store is held by a keeper."""

import os

# A parent process that outlives its worker. Only the worker gets LD_PRELOAD, because sanitizers crash the shell.
SERVER = ["env", "LD_PRELOAD=", "sh", "-c", 'LD_PRELOAD="$0" "$@"; exec sleep 3600', os.environ.get("LD_PRELOAD", "")]
OPEN = "store = tenure.open(directory, shared=True, keeper=True); store.holder_pid"

"""The uvicorn CLI, with a workaround for a race that can abort a reload on a busy machine.

In a worker of uvicorn 0.58, the main thread and the thread for health checks each create the server if there is none
yet. If both do, the checks may ask the one that never starts. Workers are spawned, so they import this module too.
"""

import uvicorn
from uvicorn.supervisors.multiprocess import Process

serve = Process.target


def target(process, sockets=None):
    getattr(process, "server", None)  # create the server, if this version has one, before the second thread starts
    return serve(process, sockets)


Process.target = target

if __name__ == "__main__":
    uvicorn.main()

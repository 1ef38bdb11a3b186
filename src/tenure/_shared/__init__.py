"""Implements `tenure.open(..., shared=True)`, in which all processes on a machine use one member.

    SharedStore -> SocketBackend -> Link -> Attachment --- member.sock ---> Holder (Python threads: handshake, status)
                                               `-------- Channel -------> `local_front.pyx` (writes, fences)

The process that runs the member is the *holder*. It is either an application process or a dedicated helper process,
the *keeper*. Every application process attaches to the member in the same way, even one that is itself the holder.
`succession.py` decides when another process takes over.
"""

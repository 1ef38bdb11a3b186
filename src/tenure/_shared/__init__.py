"""Implements `tenure.open(..., shared=True)`, in which all processes on a machine use one member.

    SharedStore -> SocketBackend -> Link -> Attachment --- member.sock ---> Holder (Python threads: handshake, status)
                                               `-------- Channel -------> `local_front.pyx` (writes, fences)

Every process is attached in the same way. One of them, or the keeper, also runs the `Holder`. `succession.py`
decides when another process takes over as the holder.
"""

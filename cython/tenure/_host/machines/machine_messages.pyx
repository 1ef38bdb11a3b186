"""The messages through which replicated objects compare and copy their states (`engine/_machines/messages.py`).

The loop does not look inside a message, and may lose any. It hands a message to the machine's thread before the entries that
arrive after it. Releases up to commit `25a58941` ignore the frame.
"""

from libc.stdint cimport uint32_t, uint64_t

from tenure._core.blob cimport blob_new
from tenure._host.state.compiled cimport BATCH_MESSAGE, ApplyBatch, Member
from tenure._raft.compiled cimport progress_of


cdef void machine_message_receive(Member* m, uint64_t peer, const char* bytes, uint32_t size) noexcept nogil:
    cdef ApplyBatch* batch
    if not m.python.present or not m.python.settings.is_object or m.stopped or progress_of(m.raft, peer) == NULL:
        return
    batch = batch_new(m, BATCH_MESSAGE)
    if batch == NULL:
        return
    batch.sender = peer
    batch.message = blob_new(bytes, size)
    if batch.message == NULL:
        apply_batch_free(batch)
    else:
        enqueue_batch(m, batch)

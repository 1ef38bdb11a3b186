# Non-blocking TLS for the sockets of an event loop, whatever protocol they carry.
#
# A `TlsContext` defines the authentication. Members use a shared secret (a TLS 1.3 pre-shared key, which authenticates both
# sides and reveals nothing to an eavesdropper), or certificates of their own authority. Servers show clients a certificate. A
# context is immutable and reference-counted, and threads may share it.
#
# A `Tls` is one end of a connection, used by one thread at a time. It does not own the socket. `stream_receive` and
# `stream_send` behave like recv() and send(), with or without TLS, and set `errno` to EAGAIN or EPROTO. The first calls do
# the handshake transparently. A connection that sends nothing costs only the struct, and an unauthenticated one only the
# memory for one handshake.

from libc.stdint cimport int32_t, uint32_t

from tenure._net.socket cimport MSG_NOSIGNAL, recv, send

cdef enum:
    TLS_RECORD_BYTES = 16384        # the largest record


cdef extern from "tenure/_net/tls.hpp" namespace "tenure" nogil:
    const int TLS_MAX_SECRETS
    const int TLS_IDENTITY_BYTES
    const int TLS_KEY_BYTES
    cdef struct TlsSecret:
        unsigned char identity[16]
        unsigned char key[32]
    cdef cppclass TlsContext:
        void* context
        uint32_t secrets_count
        TlsSecret secrets[8]
    TlsContext* tls_context_new() noexcept
    TlsContext* tls_context_retain(TlsContext* context) noexcept
    bint tls_context_drop(TlsContext* context) noexcept
    void tls_context_free(TlsContext* context) noexcept


cdef enum TlsState:
    TLS_AWAITING_DATA = 0           # accepted, but no data received yet
    TLS_IN_HANDSHAKE = 1
    TLS_SECURE = 2
    TLS_ENDED = 3                   # the other side has closed the session
    # permanent failures
    TLS_PLAINTEXT_PEER = 4          # the other side does not speak TLS
    TLS_REFUSED_LOCALLY = 5         # the peer failed to authenticate
    TLS_REFUSED_BY_PEER = 6         # the peer rejected this side's credentials
    TLS_BROKEN = 7                  # the connection broke, or data was corrupted

cdef struct Tls:
    void* ssl                       # SSL*; null in TLS_AWAITING_DATA
    TlsContext* context             # an owned reference
    int fd
    int32_t state                   # TlsState
    uint32_t secret_index           # for a dialler: which secret it presents
    bint dialled
    bint has_received               # the other side has sent something
    bint reads_ahead                # OpenSSL may read past the end of the current record


cdef void tls_context_release(TlsContext* context) noexcept nogil
# Returns null if out of memory. `secret_index`, modulo the number of secrets, selects the secret that a dialler presents.
cdef Tls* tls_new(TlsContext* context, int fd, bint dialled, uint32_t secret_index) noexcept nogil
cdef ssize_t tls_receive(Tls* tls, void* into, size_t capacity) noexcept nogil
cdef ssize_t tls_send(Tls* tls, const void* bytes, size_t count) noexcept nogil
# Whether OpenSSL has buffered input, which epoll will not report. If that is only part of a record, the next receive fails
# with EAGAIN.
cdef bint tls_has_pending(const Tls* tls) noexcept nogil
# Whether a handshake step is waiting for the socket to become writable.
cdef bint tls_wants_writable(const Tls* tls) noexcept nogil
# Sends close_notify. Best effort.
cdef void tls_shutdown(Tls* tls) noexcept nogil
# Does not close the socket. Accepts null.
cdef void tls_free(Tls* tls) noexcept nogil


cdef inline ssize_t stream_receive(int fd, Tls* tls, void* into, size_t capacity) noexcept nogil:
    if tls == NULL:
        return recv(fd, into, capacity, 0)
    return tls_receive(tls, into, capacity)


cdef inline ssize_t stream_send(int fd, Tls* tls, const void* bytes, size_t count) noexcept nogil:
    if tls == NULL:
        return send(fd, bytes, count, MSG_NOSIGNAL)
    return tls_send(tls, bytes, count)


cdef inline bint stream_drained(const Tls* tls, size_t count, size_t capacity) noexcept nogil:
    """Whether a receive of `count` out of `capacity` bytes drained the stream, so that it is safe to wait for epoll."""
    if tls == NULL:
        return count < capacity
    return count < TLS_RECORD_BYTES and not tls_has_pending(tls)


cdef class SecureContext:
    """The Python handle of a context. It holds one reference."""
    cdef TlsContext* c
    cdef int fail(self, str what) except -1

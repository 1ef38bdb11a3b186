# Non-blocking TLS for the sockets of an event loop, whatever protocol they carry.
#
# A `TlsContext` defines the authentication. Members use a shared secret (a TLS 1.3 external key, which authenticates both
# sides and reveals nothing to an eavesdropper), or certificates of their own authority. Servers show clients a certificate.
# A context is immutable and reference-counted, and threads may share it.
#
# A `Tls` is one connection's half, used by one thread at a time. It does not own the socket. `stream_receive` and
# `stream_send` are recv() and send() for a connection with or without one: they return what those return, and say EAGAIN or
# EPROTO in `errno`. The first calls do the handshake transparently. Nothing but the struct is allocated for a connection
# that sends nothing, and no more than one handshake needs before the other side has authenticated.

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
    TLS_SILENT = 0                  # accepted; nothing has come yet
    TLS_SHAKING = 1
    TLS_SECURE = 2
    TLS_ENDED = 3                   # the other side has closed the session
    # permanent failures
    TLS_IN_THE_CLEAR = 4            # the other side does not speak TLS
    TLS_REFUSED = 5                 # the peer failed to authenticate
    TLS_WAS_REFUSED = 6             # the peer rejected this side's credentials
    TLS_BROKEN = 7                  # the connection broke, or its bytes are not what was sent

cdef struct Tls:
    void* ssl                       # SSL; null while silent
    TlsContext* context             # a reference of its own
    int fd
    int32_t state                   # TlsState
    uint32_t choice                 # for a dialler: which secret it presents
    bint dialled
    bint heard                      # the other side has sent something
    bint reads_ahead                # one system call takes whole records, and the beginning of the next


cdef void tls_context_release(TlsContext* context) noexcept nogil
# Null without memory. `choice`, modulo the number of secrets, selects the one that a dialler presents.
cdef Tls* tls_new(TlsContext* context, int fd, bint dialled, uint32_t choice) noexcept nogil
cdef ssize_t tls_receive(Tls* tls, void* into, size_t capacity) noexcept nogil
cdef ssize_t tls_send(Tls* tls, const void* bytes, size_t count) noexcept nogil
# Bytes that were taken from the socket and not handed out yet: no event will report them. They may be the beginning of
# a record whose rest is to come; then the next receive says EAGAIN.
cdef bint tls_holds_bytes(const Tls* tls) noexcept nogil
# Whether a handshake step is waiting for the socket to become writable.
cdef bint tls_wants_writable(const Tls* tls) noexcept nogil
# Tells the other side that nothing more will come. Best effort.
cdef void tls_goodbye(Tls* tls) noexcept nogil
# Null is fine. The socket is the caller's.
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
    """Whether a receive that returned `count` of `capacity` bytes has drained the stream, so that more input raises an
    event.
    """
    if tls == NULL:
        return count < capacity
    return count < TLS_RECORD_BYTES and not tls_holds_bytes(tls)


cdef class SecureContext:
    """The Python handle of a context. It holds one reference."""
    cdef TlsContext* c
    cdef int fail(self, str what) except -1

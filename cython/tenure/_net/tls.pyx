"""Implements TLS contexts and connections on top of OpenSSL. `tls.pxd` has the interface and its threading rules.

Members use their shared secret as a TLS 1.3 pre-shared key, with an ephemeral key exchange for forward secrecy. An attempt by
an unknown host costs two digests and no signature. Each secret has an identity derived from it. The dialler presents one, and
tries the next after a refusal, so files with an old and a new secret can overlap.

No session is ever resumed: no tickets, no cache, no early data. Renegotiation is off.
"""

cimport cython
cimport tenure._core.posix as posix
from libc.stdint cimport uint32_t
from libc.stdlib cimport calloc, free
from libc.string cimport memcmp, memcpy

from tenure._core.posix cimport EAGAIN, EINTR
from tenure._net.socket cimport EPROTO, MSG_PEEK, recv

import os

from tenure.errors import CredentialsError

cdef enum:
    TLS_RECORD_ALERT = 0x15         # the first byte of a TLS connection is one of these
    TLS_RECORD_HANDSHAKE = 0x16
    UNEXPECTED_EOF = 294            # OpenSSL 3's unexpected EOF; older versions report a syscall error
    SESSION_ID_CONTEXT_BYTES = 6
    TLS_MAX_IO_BYTES = 1 << 30      # per call: the library's counts are ints

cdef const unsigned char* PSK_CIPHER_ID = b"\x13\x01"     # TLS_AES_128_GCM_SHA256, for members with a secret
# OpenSSL treats a pre-shared key as a resumed session, which requires a session id context if peers are verified.
cdef const unsigned char* SESSION_ID_CONTEXT = b"tenure"

MAX_SECRETS = TLS_MAX_SECRETS
IDENTITY_BYTES = TLS_IDENTITY_BYTES
KEY_BYTES = TLS_KEY_BYTES


# ---- OpenSSL's callbacks for pre-shared keys

cdef void* new_psk_session(void* ssl, const TlsSecret* secret) noexcept nogil:
    """Convert the secret to a session, which the library then owns. Null if out of memory."""
    cdef void* session = openssl().SSL_SESSION_new()
    if session == NULL:
        return NULL
    if (
        openssl().SSL_SESSION_set1_master_key(session, secret.key, TLS_KEY_BYTES)
        and openssl().SSL_SESSION_set1_id_context(session, SESSION_ID_CONTEXT, SESSION_ID_CONTEXT_BYTES)
        and openssl().SSL_SESSION_set_cipher(session, openssl().SSL_CIPHER_find(ssl, PSK_CIPHER_ID))
        and openssl().SSL_SESSION_set_protocol_version(session, TLS1_3_VERSION)
    ):
        return session
    openssl().SSL_SESSION_free(session)
    return NULL


cdef int present_secret(
        void* ssl, const void* digest, const unsigned char** identity, size_t* size, void** session) noexcept nogil:
    """OpenSSL callback: present the dialler's secret."""
    cdef Tls* tls = <Tls*>openssl().SSL_get_ex_data(ssl, 0)
    cdef TlsSecret* secret = &tls.context.secrets[tls.secret_index]
    session[0] = new_psk_session(ssl, secret)
    identity[0] = secret.identity
    size[0] = TLS_IDENTITY_BYTES
    return session[0] != NULL


cdef int find_secret(void* ssl, const unsigned char* identity, size_t size, void** session) noexcept nogil:
    """OpenSSL callback: find the listener's secret. Without one, the handshake fails for lack of a certificate."""
    cdef Tls* tls = <Tls*>openssl().SSL_get_ex_data(ssl, 0)
    cdef uint32_t i
    session[0] = NULL
    for i in range(tls.context.secrets_count):
        if size == TLS_IDENTITY_BYTES and memcmp(identity, tls.context.secrets[i].identity, size) == 0:
            session[0] = new_psk_session(ssl, &tls.context.secrets[i])
            tls.secret_index = i
            return session[0] != NULL
    return 1


cdef int refuse_password_prompt(char* into, int size, int writing, void* context) noexcept nogil:
    """Never prompt for a password at the terminal."""
    return -1


# ---- contexts

cdef void tls_context_release(TlsContext* context) noexcept nogil:
    if tls_context_drop(context):
        if context.context != NULL:
            openssl().SSL_CTX_free(context.context)
        tls_context_free(context)


@cython.final
cdef class SecureContext:
    """One side's credentials, and what it requires of the other side. Immutable and thread-safe."""

    def __dealloc__(self):
        tls_context_release(self.c)

    cdef int fail(self, str what) except -1:
        """Raise the library's error."""
        cdef const char* reason = openssl().ERR_reason_error_string(openssl().ERR_peek_error())
        openssl().ERR_clear_error()
        raise CredentialsError(what if reason == NULL else f"{what}: {reason.decode(errors='replace')}")


cdef SecureContext new_context(long version, long modes):
    """Create a context that trusts no peer yet."""
    cdef SecureContext made = SecureContext()
    openssl_load()
    openssl().ERR_clear_error()
    made.c = tls_context_new()
    if made.c == NULL:
        raise MemoryError("cannot allocate memory for a TLS context")
    made.c.context = openssl().SSL_CTX_new(openssl().TLS_method())
    if made.c.context == NULL:
        made.fail("TLS cannot be used")
    openssl().SSL_CTX_ctrl(made.c.context, SSL_CTRL_SET_MIN_PROTO_VERSION, version, NULL)
    openssl().SSL_CTX_ctrl(made.c.context, SSL_CTRL_SET_SESS_CACHE_MODE, 0, NULL)
    openssl().SSL_CTX_ctrl(
        made.c.context, SSL_CTRL_MODE, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER | modes, NULL)
    openssl().SSL_CTX_set_options(made.c.context, SSL_OP_NO_TICKET | SSL_OP_NO_COMPRESSION | SSL_OP_NO_RENEGOTIATION)
    openssl().SSL_CTX_set_num_tickets(made.c.context, 0)
    openssl().SSL_CTX_set_default_passwd_cb(made.c.context, refuse_password_prompt)
    openssl().SSL_CTX_set_verify(made.c.context, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, NULL)
    return made


def secret_context(list secrets not None) -> SecureContext:
    """Create a context from shared secrets, as (identity, key) pairs. All are accepted, and they are presented in order."""
    cdef SecureContext made = new_context(TLS1_3_VERSION, 0)
    cdef TlsSecret* secret
    cdef bytes identity, key
    if not 0 < len(secrets) <= TLS_MAX_SECRETS:
        raise ValueError(f"1 to {TLS_MAX_SECRETS} secrets")
    for identity, key in secrets:
        if len(identity) != TLS_IDENTITY_BYTES or len(key) != TLS_KEY_BYTES:
            raise ValueError("the TLS identity or key has the wrong length")
        secret = &made.c.secrets[made.c.secrets_count]
        memcpy(secret.identity, <const char*>identity, TLS_IDENTITY_BYTES)
        memcpy(secret.key, <const char*>key, TLS_KEY_BYTES)
        made.c.secrets_count += 1
    if not openssl().SSL_CTX_set_ciphersuites(made.c.context, b"TLS_AES_128_GCM_SHA256"):
        made.fail("this OpenSSL has no AES-GCM")
    openssl().SSL_CTX_set_session_id_context(made.c.context, SESSION_ID_CONTEXT, SESSION_ID_CONTEXT_BYTES)
    openssl().SSL_CTX_set_psk_use_session_callback(made.c.context, present_secret)
    openssl().SSL_CTX_set_psk_find_session_callback(made.c.context, find_secret)
    return made


cdef int load_certificate(SecureContext made, str certificate, str key) except -1:
    cdef bytes certificate_path = os.fsencode(certificate), key_path = os.fsencode(key)
    if not openssl().SSL_CTX_use_certificate_chain_file(made.c.context, certificate_path):
        made.fail(f"{certificate} contains no usable certificate")
    if not openssl().SSL_CTX_use_PrivateKey_file(made.c.context, key_path, SSL_FILETYPE_PEM):
        made.fail(f"{key} contains no key for {certificate} that can be used without a password")
    if not openssl().SSL_CTX_check_private_key(made.c.context):
        made.fail(f"the key {key} does not match the certificate {certificate}")
    return 0


def member_context(str certificate not None, str key not None, str authority not None) -> SecureContext:
    """Create a context that accepts any peer with a certificate signed by `authority`."""
    cdef SecureContext made = new_context(TLS1_3_VERSION, 0)
    cdef bytes path = os.fsencode(authority)
    load_chain_functions()
    load_certificate(made, certificate, key)
    if not openssl().SSL_CTX_load_verify_locations(made.c.context, path, NULL):
        made.fail(f"{authority} contains no CA certificate")
    return made


def server_context(str certificate not None, str key not None) -> SecureContext:
    """Create a server context that does not request client certificates."""
    cdef SecureContext made = new_context(TLS1_2_VERSION, SSL_MODE_RELEASE_BUFFERS)
    load_certificate(made, certificate, key)
    openssl().SSL_CTX_set_verify(made.c.context, SSL_VERIFY_NONE, NULL)
    return made


# ---- connections

cdef Tls* tls_new(TlsContext* context, int fd, bint dialled, uint32_t secret_index) noexcept nogil:
    cdef Tls* tls = <Tls*>calloc(1, sizeof(Tls))
    if tls != NULL:
        tls.context = tls_context_retain(context)
        tls.fd = fd
        tls.dialled = dialled
        if context.secrets_count:
            tls.secret_index = secret_index % context.secrets_count
    return tls


cdef void tls_free(Tls* tls) noexcept nogil:
    if tls == NULL:
        return
    if tls.ssl != NULL:
        openssl().SSL_free(tls.ssl)
    tls_context_release(tls.context)
    free(tls)


cdef ssize_t fail_with_errno(int code) noexcept nogil:
    posix.errno = code
    return -1


cdef bint tls_create_ssl(Tls* tls) noexcept nogil:
    tls.ssl = openssl().SSL_new(tls.context.context)
    if tls.ssl == NULL or not openssl().SSL_set_fd(tls.ssl, tls.fd) or not openssl().SSL_set_ex_data(tls.ssl, 0, tls):
        tls.state = TLS_BROKEN
        return False
    if tls.dialled:
        openssl().SSL_set_connect_state(tls.ssl)
    else:
        openssl().SSL_set_accept_state(tls.ssl)
    tls.state = TLS_IN_HANDSHAKE
    return True


cdef bint peek_tls_start(Tls* tls) noexcept nogil:
    """Peek at the first byte, and return whether the handshake can proceed. Detects a peer that is not using TLS."""
    cdef unsigned char first = 0
    cdef ssize_t count
    if tls.has_received:
        return True
    count = recv(tls.fd, &first, 1, MSG_PEEK)
    if count < 0:
        if posix.errno != EAGAIN and posix.errno != EINTR:
            tls.state = TLS_BROKEN
            return False
        return tls.dialled                                # the dialler speaks first
    if count == 0:
        tls.state = TLS_BROKEN
        return False
    tls.has_received = True
    if first != TLS_RECORD_HANDSHAKE and first != TLS_RECORD_ALERT:
        tls.state = TLS_PLAINTEXT_PEER
        return False
    return True


cdef ssize_t translate_error(Tls* tls, int result) noexcept nogil:
    """Translate a failed OpenSSL call into the conventions of recv() and send()."""
    cdef int error = openssl().SSL_get_error(tls.ssl, result)
    cdef unsigned long reason
    if error == SSL_ERROR_WANT_READ or error == SSL_ERROR_WANT_WRITE:
        return fail_with_errno(EAGAIN)
    if error == SSL_ERROR_ZERO_RETURN:
        tls.state = TLS_ENDED
        return 0
    reason = openssl().ERR_peek_error() & ERR_REASON_MASK
    if error != SSL_ERROR_SSL or reason == UNEXPECTED_EOF:
        tls.state = TLS_BROKEN
    elif ERR_FIRST_ALERT_REASON <= reason < ERR_FIRST_ALERT_REASON + 256:
        tls.state = TLS_REFUSED_BY_PEER
    else:
        tls.state = TLS_REFUSED_LOCALLY if tls.state == TLS_IN_HANDSHAKE else TLS_BROKEN
    openssl().ERR_clear_error()                           # leave this thread's OpenSSL error queue empty
    return fail_with_errno(EPROTO)


cdef void tls_handshake_step(Tls* tls) noexcept nogil:
    """Does at most one step of the handshake. `state` has the result."""
    cdef int result
    if tls.state >= TLS_SECURE or not peek_tls_start(tls) or (tls.ssl == NULL and not tls_create_ssl(tls)):
        return
    openssl().ERR_clear_error()
    result = openssl().SSL_do_handshake(tls.ssl)
    if result != 1:
        translate_error(tls, result)
    elif tls.context.secrets_count and not openssl().SSL_session_reused(tls.ssl):
        tls.state = TLS_REFUSED_LOCALLY                   # the handshake succeeded without using the secret
    else:
        tls.state = TLS_SECURE
        # Enable read-ahead only now: epoll would not report data that was buffered during the handshake.
        tls_set_read_ahead(tls, True)


cdef void tls_set_read_ahead(Tls* tls, bint ahead) noexcept nogil:
    """Enable or disable reading past the current record. Has no effect until the handshake is complete."""
    if tls != NULL and tls.state == TLS_SECURE and tls.reads_ahead != ahead:
        tls.reads_ahead = ahead
        openssl().SSL_set_read_ahead(tls.ssl, ahead)


cdef ssize_t tls_receive(Tls* tls, void* into, size_t capacity) noexcept nogil:
    cdef int count
    if tls.state < TLS_SECURE:
        tls_handshake_step(tls)
        if tls.state < TLS_SECURE:
            return fail_with_errno(EAGAIN)
    if tls.state != TLS_SECURE:
        return 0 if tls.state == TLS_ENDED else fail_with_errno(EPROTO)
    openssl().ERR_clear_error()
    count = openssl().SSL_read(tls.ssl, into, <int>min(capacity, <size_t>TLS_MAX_IO_BYTES))
    return count if count > 0 else translate_error(tls, count)


cdef ssize_t tls_send(Tls* tls, const void* bytes, size_t count) noexcept nogil:
    """Send data. After EAGAIN, retry with the same leading bytes; the buffer may move."""
    cdef int sent
    if tls.state != TLS_SECURE and tls.state != TLS_ENDED:
        return fail_with_errno(EAGAIN if tls.state < TLS_SECURE else EPROTO)
    openssl().ERR_clear_error()
    sent = openssl().SSL_write(tls.ssl, bytes, <int>min(count, <size_t>TLS_MAX_IO_BYTES))
    return sent if sent > 0 else translate_error(tls, sent)


cdef bint tls_has_pending(const Tls* tls) noexcept nogil:
    return tls != NULL and tls.ssl != NULL and openssl().SSL_has_pending(tls.ssl) != 0


cdef bint tls_wants_writable(const Tls* tls) noexcept nogil:
    return tls != NULL and tls.state == TLS_IN_HANDSHAKE and openssl().SSL_want(tls.ssl) == SSL_WRITING


cdef bint tls_still_trusted(const Tls* tls, const TlsContext* context) noexcept nogil:
    """Whether `context` would still accept this connection's credentials."""
    cdef uint32_t i
    if tls.context.secrets_count == 0 and context.secrets_count == 0:
        return is_signed_by_authorities(tls.ssl, context.context)
    for i in range(context.secrets_count):
        if tls.context.secrets_count and memcmp(
                context.secrets[i].key, tls.context.secrets[tls.secret_index].key, TLS_KEY_BYTES) == 0:
            return True
    return False


cdef void tls_shutdown(Tls* tls) noexcept nogil:
    if tls != NULL and (tls.state == TLS_SECURE or tls.state == TLS_ENDED):
        openssl().ERR_clear_error()
        openssl().SSL_shutdown(tls.ssl)
        openssl().ERR_clear_error()

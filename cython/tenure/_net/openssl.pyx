"""Finds the interpreter's own OpenSSL library and fills the table of its functions."""

import os
import threading

from tenure.errors import TlsUnavailable

cdef extern from "<dlfcn.h>" nogil:
    const int RTLD_LAZY
    const int RTLD_NOLOAD
    void* dlopen(const char* path, int flags) noexcept
    void* dlsym(void* library, const char* name) noexcept

NAMES = (
    "TLS_method", "SSL_CTX_new", "SSL_CTX_free", "SSL_CTX_ctrl", "SSL_CTX_set_options", "SSL_CTX_set_num_tickets",
    "SSL_CTX_set_session_id_context", "SSL_CTX_set_ciphersuites", "SSL_CTX_set_psk_use_session_callback",
    "SSL_CTX_set_psk_find_session_callback", "SSL_CTX_set_default_passwd_cb", "SSL_CTX_use_certificate_chain_file",
    "SSL_CTX_use_PrivateKey_file", "SSL_CTX_check_private_key", "SSL_CTX_load_verify_locations", "SSL_CTX_set_verify",
    "SSL_new", "SSL_free", "SSL_set_fd", "SSL_set_ex_data", "SSL_get_ex_data", "SSL_set_accept_state",
    "SSL_set_connect_state", "SSL_do_handshake", "SSL_is_init_finished", "SSL_session_reused", "SSL_read", "SSL_write",
    "SSL_set_read_ahead", "SSL_has_pending", "SSL_want", "SSL_get_error", "SSL_shutdown", "SSL_CIPHER_find",
    "SSL_SESSION_new", "SSL_SESSION_free", "SSL_SESSION_set1_master_key", "SSL_SESSION_set1_id_context",
    "SSL_SESSION_set_cipher", "SSL_SESSION_set_protocol_version", "ERR_clear_error", "ERR_peek_error",
    "ERR_reason_error_string",
)
cdef const char* PROBE_SYMBOL = b"TLS_method"

# The system's libraries, for an interpreter that hides its own or has none.
SYSTEM_LIBRARIES = ("libssl.so.3", "libssl.so.1.1")

cdef OpenSsl table
cdef bint loaded = False

_loading = threading.Lock()


cdef const OpenSsl* openssl() noexcept nogil:
    """Return the function table. Valid after `openssl_load`."""
    return &table


cdef int openssl_load() except -1:
    """Load OpenSSL, or raise TlsUnavailable. Requires the GIL."""
    global loaded
    with _loading:
        if not loaded:
            resolve_openssl_symbols(<void**>&table, sizeof(table), NAMES)
            loaded = True
    return 0


cdef void* find_python_openssl():
    """Return a handle to the OpenSSL that Python's `ssl` uses, or null if its symbols are hidden."""
    cdef bytes path
    cdef void* library
    try:
        import _ssl
    except ImportError:
        return NULL
    file = getattr(_ssl, "__file__", None)
    if file is None:
        library = dlopen(NULL, RTLD_LAZY)                 # built into the interpreter: it may export its functions
    else:
        path = os.fsencode(file)
        library = dlopen(path, RTLD_LAZY | RTLD_NOLOAD)
    return library if library != NULL and dlsym(library, PROBE_SYMBOL) != NULL else NULL


cdef int resolve_openssl_symbols(void** entries, size_t table_bytes, tuple names) except -1:
    """Fill a table with the functions that have these names. The library is never unloaded."""
    cdef void* library = find_python_openssl()
    cdef bytes name
    cdef Py_ssize_t i
    if <Py_ssize_t>table_bytes != len(names) * <Py_ssize_t>sizeof(void*):
        raise SystemError("internal error: the OpenSSL function names do not match the function table")
    for candidate in SYSTEM_LIBRARIES:
        if library == NULL:
            name = candidate.encode()
            library = dlopen(name, RTLD_LAZY)
    if library == NULL:
        raise TlsUnavailable("TLS needs OpenSSL, which was not found: install it (Debian: libssl3; Alpine: libssl3)")
    for i in range(len(names)):
        name = names[i].encode()
        entries[i] = dlsym(library, name)
        if entries[i] == NULL:
            raise TlsUnavailable(
                f"TLS needs OpenSSL 1.1.1 or later, but this Python's ssl module uses another library (without {names[i]}): "
                "use a Python that is linked to OpenSSL")
    return 0

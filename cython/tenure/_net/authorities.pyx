"""Checks whether a context's authorities have signed the certificate of an open connection."""

cdef enum:
    X509_V_FLAG_NO_CHECK_TIME = 0x200000

cdef struct ChainFunctions:
    # Only function pointers, in the order of CHAIN_NAMES.
    void* (*SSL_get0_verified_chain)(const void* ssl) noexcept nogil
    void* (*SSL_CTX_get_cert_store)(const void* context) noexcept nogil
    void* (*OPENSSL_sk_value)(const void* stack, int index) noexcept nogil
    void* (*X509_STORE_CTX_new)() noexcept nogil
    int (*X509_STORE_CTX_init)(void* check, void* authorities, void* certificate, void* chain) noexcept nogil
    void (*X509_STORE_CTX_set_flags)(void* check, unsigned long flags) noexcept nogil
    int (*X509_verify_cert)(void* check) noexcept nogil
    void (*X509_STORE_CTX_free)(void* check) noexcept nogil

CHAIN_NAMES = (
    "SSL_get0_verified_chain", "SSL_CTX_get_cert_store", "OPENSSL_sk_value", "X509_STORE_CTX_new", "X509_STORE_CTX_init",
    "X509_STORE_CTX_set_flags", "X509_verify_cert", "X509_STORE_CTX_free",
)

cdef ChainFunctions chains


cdef int load_chain_functions() except -1:
    """Call before creating a context that `is_signed_by_authorities` may get."""
    with _loading:
        if chains.X509_STORE_CTX_free == NULL:
            resolve_openssl_symbols(<void**>&chains, sizeof(chains), CHAIN_NAMES)
    return 0


cdef bint is_signed_by_authorities(const void* ssl, const void* context) noexcept nogil:
    """Whether an authority of `context` has signed the peer's certificate. False if out of memory.

    Dates are ignored. Otherwise a reload would disconnect the members whose certificates have expired since they connected.
    """
    cdef void* chain = NULL if ssl == NULL else chains.SSL_get0_verified_chain(ssl)
    cdef void* check = NULL if chain == NULL else chains.X509_STORE_CTX_new()
    cdef bint is_signed = False
    if check == NULL:
        return False
    if chains.X509_STORE_CTX_init(check, chains.SSL_CTX_get_cert_store(context), chains.OPENSSL_sk_value(chain, 0), chain):
        chains.X509_STORE_CTX_set_flags(check, X509_V_FLAG_NO_CHECK_TIME)
        is_signed = chains.X509_verify_cert(check) == 1
    chains.X509_STORE_CTX_free(check)
    openssl().ERR_clear_error()
    return is_signed

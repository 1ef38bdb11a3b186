# The OpenSSL that Python's `ssl` module has loaded, as a table of its functions. Private to `tls.pyx`.
#
# Two copies of OpenSSL in one process can resolve each other's symbols and crash. So tenure does not link OpenSSL, and looks
# the functions up through the `_ssl` extension instead. The system's library is loaded only if the interpreter's copy is
# statically linked and hidden, so that the two cannot clash. The table is filled once, before the first context is created,
# and any thread may then use it.

from libc.stdint cimport uint64_t

cdef enum:
    SSL_ERROR_SSL = 1
    SSL_ERROR_WANT_READ = 2
    SSL_ERROR_WANT_WRITE = 3
    SSL_ERROR_ZERO_RETURN = 6
    SSL_WRITING = 2                         # SSL_want
    SSL_FILETYPE_PEM = 1
    SSL_VERIFY_NONE = 0
    SSL_VERIFY_PEER = 1
    SSL_VERIFY_FAIL_IF_NO_PEER_CERT = 2
    SSL_CTRL_MODE = 33
    SSL_CTRL_SET_SESS_CACHE_MODE = 44
    SSL_CTRL_SET_MIN_PROTO_VERSION = 123
    SSL_MODE_ENABLE_PARTIAL_WRITE = 1
    SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER = 2
    SSL_MODE_RELEASE_BUFFERS = 16
    SSL_OP_NO_TICKET = 1 << 14
    SSL_OP_NO_COMPRESSION = 1 << 17
    SSL_OP_NO_RENEGOTIATION = 1 << 30
    TLS1_2_VERSION = 0x0303
    TLS1_3_VERSION = 0x0304
    # The reason bits of an error code, which are the same in every version for the reasons used here.
    ERR_REASON_MASK = 0xFFF
    ERR_FIRST_ALERT_REASON = 1000           # reasons from here to 1255 are alerts from the other side

ctypedef int (*UseSession)(
    void* ssl, const void* digest, const unsigned char** identity, size_t* size, void** session) noexcept nogil
ctypedef int (*FindSession)(void* ssl, const unsigned char* identity, size_t size, void** session) noexcept nogil
ctypedef int (*AskPassword)(char* into, int size, int writing, void* context) noexcept nogil

cdef struct OpenSsl:
    # Only function pointers, in the order of NAMES in the .pyx.
    void* (*TLS_method)() noexcept nogil
    void* (*SSL_CTX_new)(const void* method) noexcept nogil
    void (*SSL_CTX_free)(void* context) noexcept nogil
    long (*SSL_CTX_ctrl)(void* context, int command, long number, void* pointer) noexcept nogil
    uint64_t (*SSL_CTX_set_options)(void* context, uint64_t options) noexcept nogil
    int (*SSL_CTX_set_num_tickets)(void* context, size_t count) noexcept nogil
    int (*SSL_CTX_set_session_id_context)(void* context, const unsigned char* name, unsigned int size) noexcept nogil
    int (*SSL_CTX_set_ciphersuites)(void* context, const char* names) noexcept nogil
    void (*SSL_CTX_set_psk_use_session_callback)(void* context, UseSession callback) noexcept nogil
    void (*SSL_CTX_set_psk_find_session_callback)(void* context, FindSession callback) noexcept nogil
    void (*SSL_CTX_set_default_passwd_cb)(void* context, AskPassword callback) noexcept nogil
    int (*SSL_CTX_use_certificate_chain_file)(void* context, const char* path) noexcept nogil
    int (*SSL_CTX_use_PrivateKey_file)(void* context, const char* path, int kind) noexcept nogil
    int (*SSL_CTX_check_private_key)(const void* context) noexcept nogil
    int (*SSL_CTX_load_verify_locations)(void* context, const char* file, const char* folder) noexcept nogil
    void (*SSL_CTX_set_verify)(void* context, int mode, void* callback) noexcept nogil
    void* (*SSL_new)(void* context) noexcept nogil
    void (*SSL_free)(void* ssl) noexcept nogil
    int (*SSL_set_fd)(void* ssl, int fd) noexcept nogil
    int (*SSL_set_ex_data)(void* ssl, int index, void* data) noexcept nogil
    void* (*SSL_get_ex_data)(const void* ssl, int index) noexcept nogil
    void (*SSL_set_accept_state)(void* ssl) noexcept nogil
    void (*SSL_set_connect_state)(void* ssl) noexcept nogil
    int (*SSL_do_handshake)(void* ssl) noexcept nogil
    int (*SSL_is_init_finished)(const void* ssl) noexcept nogil
    int (*SSL_session_reused)(const void* ssl) noexcept nogil
    int (*SSL_read)(void* ssl, void* into, int capacity) noexcept nogil
    int (*SSL_write)(void* ssl, const void* bytes, int count) noexcept nogil
    void (*SSL_set_read_ahead)(void* ssl, int ahead) noexcept nogil
    int (*SSL_has_pending)(const void* ssl) noexcept nogil
    int (*SSL_want)(const void* ssl) noexcept nogil
    int (*SSL_get_error)(const void* ssl, int result) noexcept nogil
    int (*SSL_shutdown)(void* ssl) noexcept nogil
    void* (*SSL_CIPHER_find)(void* ssl, const unsigned char* code) noexcept nogil
    void* (*SSL_SESSION_new)() noexcept nogil
    void (*SSL_SESSION_free)(void* session) noexcept nogil
    int (*SSL_SESSION_set1_master_key)(void* session, const unsigned char* key, size_t size) noexcept nogil
    int (*SSL_SESSION_set1_id_context)(void* session, const unsigned char* name, unsigned int size) noexcept nogil
    int (*SSL_SESSION_set_cipher)(void* session, const void* cipher) noexcept nogil
    int (*SSL_SESSION_set_protocol_version)(void* session, int version) noexcept nogil
    void (*ERR_clear_error)() noexcept nogil
    unsigned long (*ERR_peek_error)() noexcept nogil
    const char* (*ERR_reason_error_string)(unsigned long code) noexcept nogil

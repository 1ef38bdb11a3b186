"""`Signatures`: a fast check of Signature Version 4 for common requests, using cached signing keys.

It never accepts a request that the general path, `tenure.adapters.dynamodb.signature`, would reject. Anything not accepted
falls back to that path, which handles unusual headers and reports errors.

Signing keys are cached per access key, day, region and service, and parsed timestamps are cached too. Only correctly signed
requests add entries, so unauthenticated clients cannot fill or flush the caches. The secret is looked up for every request,
so a removed or changed secret stops working at once.
"""

cimport cython
from libc.string cimport strlen

from tenure._core.compiled cimport (
    SHA256_BYTES, SHA256_HEX_DIGITS, Sha256, hmac_begin, hmac_end_hex, sha256_add, sha256_begin, sha256_end_hex, sha256_hex,
)

import time
from hmac import compare_digest

cdef extern from "<string.h>" nogil:
    void* memmem(const void* text, size_t size, const void* part, size_t part_size) noexcept

cdef enum:
    SIGNATURE_LENGTH = SHA256_HEX_DIGITS
    MAX_CACHE_ENTRIES = 256    # entries per cache


cdef bint equals_nocase(Text text, const char* word) noexcept nogil:
    """Compare case-insensitively. `word` must be lowercase."""
    cdef Py_ssize_t i
    if text.size != <Py_ssize_t>strlen(word):
        return False
    for i in range(text.size):
        if (text.at[i] | 0x20 if c"A" <= text.at[i] <= c"Z" else text.at[i]) != word[i]:
            return False
    return True


cdef const Text* unique_header(const Header* headers, int count, const char* name) noexcept nogil:
    """The value of the header with that name; null if it is missing or repeated."""
    cdef const Text* found = NULL
    cdef int i
    for i in range(count):
        if equals_nocase(headers[i].name, name):
            if found != NULL:
                return NULL
            found = &headers[i].value
    return found


cdef inline void hash_bytes(Sha256* hash, bytes text) noexcept:
    sha256_add(hash, text, len(text))


cdef bint hash_headers(Sha256* hash, tuple names, const Header* headers, int count) except -1:
    """Hash the signed headers. False if one is missing, repeated, or has whitespace that signing removes."""
    cdef const Text* value
    cdef bytes name
    for name in names:
        value = unique_header(headers, count, name)
        if value == NULL or memmem(value.at, value.size, <const char*>b"  ", strlen(b"  ")) != NULL:
            return False
        hash_bytes(hash, name)
        hash_bytes(hash, b":")
        sha256_add(hash, value.at, value.size)
        hash_bytes(hash, b"\n")
    return True


cdef int cache_put(dict kept, bytes name, what) except -1:
    if name not in kept:
        if len(kept) >= MAX_CACHE_ENTRIES:
            kept.clear()
        kept[name] = what
    return 0


@cython.final
cdef class Signer:
    """An access key, with the part of the Authorization header that precedes the signature."""

    def __init__(self, key not None, secret not None, bytes day not None, bytes scope not None, tuple names not None,
                 bytes derived not None):
        self.key = key
        self.secret = secret
        self.day = day
        self.scope = b"\n%b\n" % scope
        self.names = names
        self.joined = b";".join(names)
        if len(derived) != SHA256_BYTES:
            raise ValueError("the signing key must be 32 bytes long")
        hmac_begin(&self.derived, derived)


@cython.final
cdef class Signatures:
    """Checks signatures against a `verifier`'s secrets. Use it from a single event loop.

    `signer` builds a `Signer` from an Authorization header minus its last 64 bytes, or returns None. `signed_at` parses
    X-Amz-Date into Unix time, or 0 if invalid.
    """

    def __init__(self, verifier not None, signer not None, signed_at not None, double max_skew_s):
        self.verifier = verifier
        self.signer = signer
        self.signed_at = signed_at
        self.max_skew_s = max_skew_s
        self.signers = {}
        self.timestamps = {}

    cdef bint accept(self, const Header* headers, int count, Text body) except -1:
        cdef const Text* said = unique_header(headers, count, b"authorization")
        cdef const Text* stamp = unique_header(headers, count, b"x-amz-date")
        cdef Signer signer
        cdef bytes authorization, moment
        cdef double signed_s, now_s
        cdef Sha256 hash
        cdef char letters[SHA256_HEX_DIGITS]
        if said == NULL or stamp == NULL or said.size <= SIGNATURE_LENGTH:
            return False
        authorization = said.at[:said.size - SIGNATURE_LENGTH]
        moment = stamp.at[:stamp.size]
        signer = self.signer_of(authorization)
        if signer is None or not moment.startswith(signer.day):
            return False
        signed_s = self.timestamp_of(moment)
        now_s = time.time()
        if signed_s < now_s - self.max_skew_s or signed_s > now_s + self.max_skew_s:
            return False
        # hash the canonical request
        sha256_hex(body.at, body.size, letters)
        sha256_begin(&hash)
        hash_bytes(&hash, b"POST\n/\n\n")
        if not hash_headers(&hash, signer.names, headers, count):
            return False
        hash_bytes(&hash, b"\n")
        hash_bytes(&hash, signer.joined)
        hash_bytes(&hash, b"\n")
        sha256_add(&hash, letters, SHA256_HEX_DIGITS)
        sha256_end_hex(&hash, letters)
        # sign the hash
        hash = signer.derived.inner
        hash_bytes(&hash, b"AWS4-HMAC-SHA256\n")
        hash_bytes(&hash, moment)
        hash_bytes(&hash, signer.scope)
        sha256_add(&hash, letters, SHA256_HEX_DIGITS)
        hmac_end_hex(&signer.derived, &hash, letters)
        if not compare_digest(letters[:SHA256_HEX_DIGITS], said.at[said.size - SIGNATURE_LENGTH:said.size]):
            return False
        cache_put(self.signers, authorization, signer)
        cache_put(self.timestamps, moment, signed_s)
        return True

    cdef Signer signer_of(self, bytes authorization):
        cdef Signer signer = self.signers.get(authorization)
        if signer is not None:
            if self.verifier.secrets.get(signer.key) is signer.secret:
                return signer
            del self.signers[authorization]
        return self.signer(authorization)

    cdef double timestamp_of(self, bytes moment) except? -1:
        instant = self.timestamps.get(moment)
        return self.signed_at(moment) if instant is None else instant

"""`Signatures`: a fast check of Signature Version 4 for common requests, using cached signing keys.

It accepts no request that the general path, `tenure.adapters.dynamodb.signature`, refuses. Where it does not accept one,
the general path decides, and writes the error; so every odd form of a header may be left to it.

What belongs to an access key, a day, a region and a service is derived once; so is the Unix time of each timestamp.
Only what came with a right signature is kept, so strangers can neither fill these caches nor clear them. Each request
asks the verifier for the key's secret again, so a removed or changed secret stops working at once.
"""

cimport cython
from libc.string cimport strlen

from tenure._core.compiled cimport (
    SHA256_BYTES, SHA256_LETTERS, Sha256, hmac_begin, hmac_end, sha256_add, sha256_begin, sha256_end, sha256_text,
)

import time
from hmac import compare_digest

cdef extern from "<string.h>" nogil:
    void* memmem(const void* text, size_t size, const void* part, size_t part_size) noexcept

cdef enum:
    SIGNATURE = SHA256_LETTERS
    MAX_KEPT = 256             # signers, and instants


cdef bint says(Text text, const char* word) noexcept nogil:
    """Whether `text` is `word`, which is in lower case, in any case."""
    cdef Py_ssize_t i
    if text.size != <Py_ssize_t>strlen(word):
        return False
    for i in range(text.size):
        if (text.at[i] | 0x20 if c"A" <= text.at[i] <= c"Z" else text.at[i]) != word[i]:
            return False
    return True


cdef const Text* only(const Header* headers, int count, const char* name) noexcept nogil:
    """The value of the header with that name; null if it is missing or repeated."""
    cdef const Text* found = NULL
    cdef int i
    for i in range(count):
        if says(headers[i].name, name):
            if found != NULL:
                return NULL
            found = &headers[i].value
    return found


cdef inline void add(Sha256* hash, bytes text) noexcept:
    sha256_add(hash, text, len(text))


cdef bint add_headers(Sha256* hash, tuple names, const Header* headers, int count) except -1:
    """Format the signed headers. False if one is missing, repeated, or has whitespace that signing removes."""
    cdef const Text* value
    cdef bytes name
    for name in names:
        value = only(headers, count, name)
        if value == NULL or memmem(value.at, value.size, <const char*>b"  ", strlen(b"  ")) != NULL:
            return False
        add(hash, name)
        add(hash, b":")
        sha256_add(hash, value.at, value.size)
        add(hash, b"\n")
    return True


cdef int keep(dict kept, bytes name, what) except -1:
    if name not in kept:
        if len(kept) >= MAX_KEPT:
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
    """Over a `verifier`, for one event loop.

    `signer` makes a `Signer` of an Authorization header without its last 64 bytes, or gives None. `signed_at` gives the Unix
    time that X-Amz-Date means, 0 where it means none.
    """

    def __init__(self, verifier not None, signer not None, signed_at not None, double max_skew_s):
        self.verifier = verifier
        self.signer = signer
        self.signed_at = signed_at
        self.max_skew_s = max_skew_s
        self.signers = {}
        self.instants = {}

    cdef bint accept(self, const Header* headers, int count, Text body) except -1:
        cdef const Text* said = only(headers, count, b"authorization")
        cdef const Text* stamp = only(headers, count, b"x-amz-date")
        cdef Signer signer
        cdef bytes authorization, moment
        cdef double signed_s, now_s
        cdef Sha256 hash
        cdef char letters[SHA256_LETTERS]
        if said == NULL or stamp == NULL or said.size <= SIGNATURE:
            return False
        authorization = said.at[:said.size - SIGNATURE]
        moment = stamp.at[:stamp.size]
        signer = self.signer_of(authorization)
        if signer is None or not moment.startswith(signer.day):
            return False
        signed_s = self.instant_of(moment)
        now_s = time.time()
        if signed_s < now_s - self.max_skew_s or signed_s > now_s + self.max_skew_s:
            return False
        # the request as it is signed
        sha256_text(body.at, body.size, letters)
        sha256_begin(&hash)
        add(&hash, b"POST\n/\n\n")
        if not add_headers(&hash, signer.names, headers, count):
            return False
        add(&hash, b"\n")
        add(&hash, signer.joined)
        add(&hash, b"\n")
        sha256_add(&hash, letters, SHA256_LETTERS)
        sha256_end(&hash, letters)
        # its signature
        hash = signer.derived.inner
        add(&hash, b"AWS4-HMAC-SHA256\n")
        add(&hash, moment)
        add(&hash, signer.scope)
        sha256_add(&hash, letters, SHA256_LETTERS)
        hmac_end(&signer.derived, &hash, letters)
        if not compare_digest(letters[:SHA256_LETTERS], said.at[said.size - SIGNATURE:said.size]):
            return False
        keep(self.signers, authorization, signer)
        keep(self.instants, moment, signed_s)
        return True

    cdef Signer signer_of(self, bytes authorization):
        cdef Signer signer = self.signers.get(authorization)
        if signer is not None:
            if self.verifier.secrets.get(signer.key) is signer.secret:
                return signer
            del self.signers[authorization]
        return self.signer(authorization)

    cdef double instant_of(self, bytes moment) except? -1:
        instant = self.instants.get(moment)
        return self.signed_at(moment) if instant is None else instant

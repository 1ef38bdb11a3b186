# Declares the fast signature check in `signature.pyx`.

from tenure._core.compiled cimport HmacKey

cdef struct Text:
    const char* at
    Py_ssize_t size

cdef struct Header:
    Text name
    Text value


cdef class Signer:
    cdef object key, secret     # the verifier's own objects
    cdef bytes day
    cdef bytes scope            # wrapped in newlines
    cdef HmacKey derived        # this scope's signing key
    cdef tuple names            # signed header names, in order
    cdef bytes joined           # `names` joined with ";"


cdef class Signatures:
    cdef object verifier, signer, signed_at
    cdef double max_skew_s
    cdef dict signers           # by the text before the signature in the Authorization header
    cdef dict timestamps        # Unix times by X-Amz-Date value
    cdef Signer signer_of(self, bytes authorization)
    cdef double timestamp_of(self, bytes moment) except? -1
    # Checks a POST to "/" without a query. False means that the general path must decide.
    cdef bint accept(self, const Header* headers, int count, Text body) except -1

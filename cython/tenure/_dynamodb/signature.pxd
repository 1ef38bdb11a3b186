# Whether a known access key has signed a request, for the most frequent requests. See `signature.pyx`.

from tenure._core.compiled cimport HmacKey

cdef struct Text:
    const char* at
    Py_ssize_t size

cdef struct Header:
    Text name
    Text value


cdef class Signer:
    cdef object key, secret     # as the verifier has them
    cdef bytes day
    cdef bytes scope            # as a line of its own
    cdef HmacKey derived        # what signs in this scope
    cdef tuple names            # of the signed headers, in their order
    cdef bytes joined           # the same, as they are signed


cdef class Signatures:
    cdef object verifier, signer, signed_at
    cdef double max_skew_s
    cdef dict signers           # by the text before the signature in the Authorization header
    cdef dict instants          # by what X-Amz-Date says
    cdef Signer signer_of(self, bytes authorization)
    cdef double instant_of(self, bytes moment) except? -1
    # Checks a POST to "/" without a query. False: invalid, or only the general path can tell.
    cdef bint accept(self, const Header* headers, int count, Text body) except -1

"""The steps from a connected socket to a peer's connection. Each may close it, and call back."""

from tenure._net.frame cimport Frame
from tenure._net.transport_state cimport Connection, Transport

cdef void finish_connecting(Transport* t, Connection* c) noexcept nogil    # TCP has an answer to who dialled

cdef void secure(Transport* t, Connection* c) noexcept nogil               # one step towards TLS, of who dialled
cdef void secure_stranger(Transport* t, Connection* c) noexcept nogil      # the same of who was dialled, as time allows
cdef void insecure_close(Transport* t, Connection* c) noexcept nogil       # TLS has failed
cdef void refuse_in_the_clear(Transport* t, Connection* c) noexcept nogil  # one of two speaks TLS

# A peer that shook hands turns out to be of a build whose messages this one cannot read.
cdef void refuse_first_build(Transport* t, Connection* c) noexcept nogil

# A whole frame of that type came where it may come.
cdef void on_hello(Transport* t, Connection* c, const Frame* frame) noexcept nogil
cdef void on_welcome(Transport* t, Connection* c, const Frame* frame) noexcept nogil
cdef void on_refused(Transport* t, Connection* c, const Frame* frame) noexcept nogil
cdef void on_introduction(Transport* t, Connection* c, const Frame* frame) noexcept nogil

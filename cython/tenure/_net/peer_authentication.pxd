"""The steps that turn a connected socket into an authenticated peer connection. Each may close it and call back."""

from tenure._net.frame cimport Frame
from tenure._net.transport_state cimport Connection, Transport

cdef void finish_connecting(Transport* t, Connection* c) noexcept nogil    # the dialler's TCP connect has finished

cdef void secure(Transport* t, Connection* c) noexcept nogil               # one TLS handshake step, as the dialler
cdef void secure_stranger(Transport* t, Connection* c) noexcept nogil      # the same as the listener, if time allows
cdef void insecure_close(Transport* t, Connection* c) noexcept nogil       # TLS has failed
cdef void refuse_in_the_clear(Transport* t, Connection* c) noexcept nogil  # only one side speaks TLS

# A peer completed the handshake, but runs a build whose messages this one cannot read.
cdef void refuse_first_build(Transport* t, Connection* c) noexcept nogil

# Each handles a complete frame of its type, received in a state that allows it.
cdef void on_hello(Transport* t, Connection* c, const Frame* frame) noexcept nogil
cdef void on_welcome(Transport* t, Connection* c, const Frame* frame) noexcept nogil
cdef void on_refused(Transport* t, Connection* c, const Frame* frame) noexcept nogil
cdef void on_introduction(Transport* t, Connection* c, const Frame* frame) noexcept nogil

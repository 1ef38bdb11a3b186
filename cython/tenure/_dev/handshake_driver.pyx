"""Builds and parses `_net/handshake.pyx` frames, for Python tests that act as a peer."""

from libc.stdint cimport uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from tenure._net.compiled cimport (
    GROUP_COUNT_BYTES, HELLO_BYTES, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN, REFUSAL_CLUSTER, REFUSAL_CREDENTIALS,
    REFUSAL_DUPLICATE, REFUSAL_GROUPS, REFUSAL_MEMBER, REFUSAL_STALE, REFUSAL_TARGET, REFUSAL_VERSION, REFUSED_BYTES, Hello,
    Refusal, RefusedFrame, hello_decode, hello_encode, refused_decode, refused_encode,
)

REFUSAL_NAMES = {
    REFUSAL_VERSION: "version",
    REFUSAL_CLUSTER: "cluster",
    REFUSAL_TARGET: "target",
    REFUSAL_MEMBER: "member",
    REFUSAL_STALE: "stale",
    REFUSAL_DUPLICATE: "duplicate",
    REFUSAL_CREDENTIALS: "credentials",
    REFUSAL_GROUPS: "groups",
}
PROTOCOL_VERSION = int(PROTOCOL_VERSION_MAX)


def build_hello(*, bytes cluster_id not None, uint64_t from_, uint64_t to, uint64_t start_counter, uint64_t nonce,
                uint16_t version_min=PROTOCOL_VERSION_MIN, uint16_t version_max=PROTOCOL_VERSION_MAX,
                uint32_t groups=0) -> bytes:
    """The payload of a HELLO or WELCOME."""
    cdef Hello hello
    cdef char encoded[HELLO_BYTES + GROUP_COUNT_BYTES]
    if len(cluster_id) != 16:
        raise ValueError("a cluster id has 16 bytes")
    memset(&hello, 0, sizeof(hello))
    hello.version_min = version_min
    hello.version_max = version_max
    memcpy(hello.cluster_id, <const char*>cluster_id, 16)
    hello.from_ = from_
    hello.to = to
    hello.start_counter = start_counter
    hello.nonce = nonce
    hello.groups = groups
    return encoded[:hello_encode(&hello, encoded)]


def parse_hello(bytes payload not None) -> dict | None:
    """The fields of a HELLO or WELCOME, or None if it is invalid."""
    cdef Hello hello
    if not hello_decode(payload, <size_t>len(payload), &hello):
        return None
    return {
        "version_min": hello.version_min, "version_max": hello.version_max, "cluster_id": (<char*>hello.cluster_id)[:16],
        "from_": hello.from_, "to": hello.to, "start_counter": hello.start_counter, "nonce": hello.nonce,
    } | ({"groups": hello.groups} if hello.groups else {})


def parse_refused(bytes payload not None) -> dict | None:
    """The fields of a REFUSED, with its code by name, or None if it is invalid."""
    cdef RefusedFrame refused
    if not refused_decode(payload, <size_t>len(payload), &refused):
        return None
    return {
        "code": REFUSAL_NAMES[refused.code], "alive": bool(refused.is_duplicate_alive), "start_counter": refused.start_counter,
        "word": (refused.acked_term, refused.acked_index), "group_nonce": refused.group_nonce,
    }


def build_refused(int code, *, bint alive=False, uint64_t start_counter=0, tuple word=(0, 0),
                  uint64_t group_nonce=0) -> bytes:
    """The payload of a REFUSED."""
    cdef RefusedFrame refused
    cdef char encoded[REFUSED_BYTES]
    refused.code = <Refusal>code
    refused.is_duplicate_alive = alive
    refused.start_counter = start_counter
    refused.acked_term, refused.acked_index = word
    refused.group_nonce = group_nonce
    refused.groups = 0
    return encoded[:refused_encode(&refused, encoded)]

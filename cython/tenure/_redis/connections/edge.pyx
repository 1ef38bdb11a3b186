"""`RedisFrontEnd`: the Python object that configures a member's Redis server and reads its counters."""

cimport cython
from libc.stdint cimport uint32_t
from libc.string cimport memset
from libcpp.atomic cimport memory_order_relaxed

from tenure._core.blob cimport Blob, blob_new
from tenure._core.compiled cimport sha256_hex
from tenure._host.state.compiled cimport ROSTER_MALFORMED
from tenure._net.compiled cimport SecureContext
from tenure._redis.connections.local.compiled cimport default_needs_password
from tenure._redis.connections.routing.compiled cimport MAP_REFUSAL, read_map_part
from tenure._redis.connections.state.compiled cimport (
    FRONT_COUNTS, MAX_IO_THREADS, FrontConfig, FrontCounts, front_count, front_count_name, front_counts_add,
    set_own_address,
)
from tenure._redis.users.compiled cimport PASSWORD_HASH_CHARS
from tenure._store.state.compiled cimport store_retain
from tenure._host.python.compiled import CoreError

import tenure._redis.commands.compiled  # no-cython-lint: the import fills the table of commands

DEFAULTS = {
    "max_arguments": 1 << 20, "max_argument_bytes": (32 << 20) + (1 << 16), "max_request_bytes": (64 << 20) + (1 << 17),
    "max_clients": 10_000, "io_threads": 0, "max_pending": 1024, "max_pending_bytes": 8 << 20, "max_output_bytes": 1 << 20,
    "max_backlog_bytes": 256 << 20, "time_limit_ns": 5_000_000_000, "stranded_after_ns": 2_000_000_000,
    "stop_grace_ns": 500_000_000, "failure_grace_ns": 5_000_000_000,
}


cdef int set_limits(FrontConfig* config, dict options) except -1:
    cdef dict given = DEFAULTS | options
    if set(given) != set(DEFAULTS):
        raise TypeError(f"unknown options: {', '.join(sorted(set(given) - set(DEFAULTS)))}")
    config.limits.arguments = given["max_arguments"]
    config.limits.argument_bytes = given["max_argument_bytes"]
    config.limits.request_bytes = given["max_request_bytes"]
    config.max_clients = given["max_clients"]
    config.io_threads = given["io_threads"]
    config.max_ops = given["max_pending"]
    config.max_ops_bytes = given["max_pending_bytes"]
    config.max_output_bytes = given["max_output_bytes"]
    config.max_backlog_bytes = given["max_backlog_bytes"]
    config.time_limit_ns = given["time_limit_ns"]
    config.stranded_after_ns = given["stranded_after_ns"]
    config.stop_grace_ns = given["stop_grace_ns"]
    config.failure_grace_ns = given["failure_grace_ns"]
    if config.io_threads > MAX_IO_THREADS:
        raise ValueError(f"cannot use more than {MAX_IO_THREADS} threads for Redis clients")
    if not (
            config.max_clients and config.max_ops and config.max_ops_bytes and config.max_output_bytes
            and config.time_limit_ns > 0):
        raise ValueError("the limits for Redis clients must be above 0")
    return 0


@cython.final
cdef class RedisFrontEnd(FrontEnd):
    """Serves Redis clients from `machine`, which the host runs.

    Args:
        listen: the (numeric address, port) to listen on.
        reached: the (host, port) that other members advertise to clients looking for the leader. Defaults to `listen`.
        password: the password that clients must give, if any.
        name: the cluster's name, for Sentinel clients.
        tls: the server's certificate, or None to disable TLS.
        share: (group, number of groups, first map) for a member of one of several groups; see `cluster.pxd`.
        other_groups: the machines of the host's other groups, whose keys INFO counts.
        limits: see `DEFAULTS`.
    """

    def __cinit__(self, KeyValueMachine machine not None, *, tuple listen not None, tuple reached=None, bytes password=None,
                  bytes name=None, SecureContext tls=None, tuple share=None, tuple other_groups=(), **limits):
        cdef FrontConfig config
        set_limits(&config, limits)         # raises at once for an invalid limit
        self.machine = machine
        self.options = {
            "listen": listen, "reached": reached or (listen[0], 0), "password": password, "name": name, "tls": tls,
            "limits": limits, "map": None, "other_groups": other_groups,
        }
        if share is not None:
            machine.store.slot_share.group, machine.store.slot_share.group_count, self.options["map"] = share

    def __dealloc__(self):
        front_free(self.front)

    cdef int open(self, const HostContext* context, FrontCallbacks* calls) except -1:
        cdef FrontConfig config
        cdef SecureContext tls = self.options["tls"]
        cdef bytes address, told
        cdef bytes password = self.options["password"]
        cdef bytes name = self.options["name"]
        cdef KeyValueMachine other
        cdef int failure = 0
        if self.front != NULL:
            raise CoreError("machine", 1)
        memset(&config, 0, sizeof(config))
        set_limits(&config, self.options["limits"])
        address, port = self.options["listen"]
        # the engine has already checked that it may listen here
        config.address = address
        config.port = port
        config.has_password = password is not None
        if name is not None:
            config.name = name
        if tls is not None:
            config.tls = tls.c
        self.front = front_open(&config, context, self.machine.store, &failure)
        if self.front == NULL:
            raise CoreError("network", failure, failure, f"{address.decode()}:{port}")
        if password is not None:                        # no client is accepted yet
            self.set_password(password)
        for other in self.options["other_groups"]:
            if not self.front.other_stores.push(other.store):
                raise MemoryError("cannot allocate memory for the group list")
            store_retain(other.store)
        if self.options["map"] is not None:
            self.set_map(self.options["map"])
        self.front.references += 1          # the host's reference; not shared yet
        fill_front_callbacks(self.front, calls)
        host, port = self.options["reached"]
        port = port or self.front.port
        told = b"[%b]:%d" % (host, port) if b":" in host else b"%b:%d" % (host, port)
        if set_own_address(&self.front.known_addresses, told, len(told)) == ROSTER_MALFORMED:
            front_close(self.front)
            front_free(self.front)
            calls.self = NULL
            raise ValueError(f"{told!r} is not a valid address for this member")
        return 0

    @property
    def port(self) -> int | None:
        """The port that the server listens on; None before a host has opened it."""
        return None if self.front == NULL else self.front.port

    @property
    def identity(self) -> int:
        """With several groups, the random id of this member's cluster; 0 until it has joined one."""
        return 0 if self.front == NULL else self.front.shared.identity.load(memory_order_relaxed)   # relaxed: it is polled

    @property
    def needs_password(self) -> bool:
        """Whether clients must sign in, because of the member's setting or the rules for the user `default`."""
        return self.front != NULL and default_needs_password(self.front.sides[0])

    def set_password(self, bytes password not None) -> None:
        """Replace the password of a front end that was created with one. Thread-safe once a host has opened this object."""
        cdef char hash[PASSWORD_HASH_CHARS]
        if self.front != NULL:
            sha256_hex(password, len(password), hash)
            self.front.shared.set_password_hash(hash)

    def set_obstacle(self, bytes text not None) -> None:
        """Set the one-line reason that INFO gives for this member having no leader. An empty string clears it."""
        if self.front != NULL:
            self.front.shared.set_obstacle(text, len(text))

    def set_map(self, bytes encoded not None) -> None:
        """Replace the map of all groups, which `cluster.pxd` describes. Thread-safe once a host has opened this object."""
        cdef Blob* map = blob_new(encoded, len(encoded))
        if map == NULL:
            raise MemoryError("cannot allocate memory for the group map")
        # relaxed: for a moment, a client may get CLUSTERDOWN in place of MOVED
        self.front.shared.is_replaced.store(read_map_part(map, MAP_REFUSAL).size != 0, memory_order_relaxed)
        self.front.shared.set_map(map)

    def gauges(self) -> dict:
        """Return the front end's counters by name, summed over all threads."""
        cdef FrontCounts counts
        cdef dict found = {}
        cdef uint32_t i
        memset(&counts, 0, sizeof(counts))
        if self.front != NULL:
            for i in range(self.front.sides_count):
                front_counts_add(&counts, self.front.sides[i].gauges)
        for i in range(<uint32_t>FRONT_COUNTS):
            found[front_count_name(i).decode()] = front_count(&counts, i)
        del found["passes"], found["busy_ns"]                 # only I/O threads report these
        return found

    def threads(self) -> list:
        """The load of each I/O thread; empty if there are none."""
        cdef FrontCounts counts
        cdef uint32_t i
        cdef list found = []
        if self.front != NULL:
            for i in range(1, self.front.sides_count):
                memset(&counts, 0, sizeof(counts))
                front_counts_add(&counts, self.front.sides[i].gauges)
                found.append({
                    "clients": counts.clients, "commands": counts.commands, "lease_hits": counts.lease_hits,
                    "passes": counts.passes, "busy_ns": counts.busy_ns,
                })
        return found

# The structs of a host. Except for `shared`, only the loop thread uses them while it runs.

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libcpp.atomic cimport atomic

from tenure._core.compiled cimport LoopWakeup, Queue, Wakeup
from tenure._core.posix cimport pthread_t
from tenure._core.vec cimport Vec
from tenure._host.peers.compiled cimport Identity, PeerInfos, PeerLinks
from tenure._host.requests.compiled cimport Replica
from tenure._host.state.compiled cimport Member
from tenure._host.workers.compiled cimport Snapshotter, Writer
from tenure._net.compiled cimport Transport
from tenure._storage.compiled cimport Directory, DiskSpace, Wal

cdef enum:
    MAX_GROUPS = 1024          # per host

cdef struct HostConfig:
    int64_t tick_ns
    int64_t stall_limit_ns
    int64_t shutdown_limit_ns   # how long a graceful stop may take
    int64_t busy_poll_ns        # how long the loop polls for work before it sleeps; 0 disables polling
    # After an upgrade, the leader logs a new kind of store change only once all members have run, for this long, a
    # version of tenure that knows that kind.
    int64_t upgrade_trial_ns


cdef extern from "tenure/_host/host_state.hpp" namespace "tenure" nogil:
    cdef cppclass HostThreads:
        Queue submissions       # of Submission*
        LoopWakeup wakeup
        Queue events            # of Event*
        Wakeup events_wakeup
        Queue applies           # of ApplyBatch*, for a state machine written in Python
        Wakeup applies_wakeup
        pthread_t thread
        atomic[uint32_t] stopping       # the requested stop: 0 = none, 1 = graceful, 2 = at once
        atomic[uint32_t] closed         # no more submissions are accepted, except a Python state machine's reports
        atomic[uint64_t] passes
        atomic[uint64_t] late_passes    # how many iterations of the loop took longer than `tick_ns`
        atomic[uint64_t] missed_ticks
        atomic[int64_t] longest_pass_ns
        # how many more bytes the process may use, at least 1; the loop resets it to 0 when it has read the report
        atomic[uint64_t] spare_memory_report

    HostThreads* host_threads_new() noexcept
    void host_threads_free(HostThreads* threads) noexcept


cdef struct Headroom:
    # What the loop knows about the disk and the memory; see headroom.pyx.
    bint is_short               # no snapshot may be postponed
    uint64_t memory_bytes       # the spare memory plus the stores' size, at the last report; 0 = no report yet
    DiskSpace disk
    bint has_measured_disk
    int64_t measure_at_ns       # CLOCK_MONOTONIC: when `disk` is out of date; INT64_MAX while it is being measured


cdef struct Host:
    HostConfig config
    HostThreads* shared
    int epoll_fd
    Transport* transport
    Directory* directory
    Wal* wal
    Writer* writer
    FrontCallbacks fronts[MAX_FRONT_ENDS]
    uint32_t fronts_count
    Snapshotter* snapshotter
    Vec[Replica] replicas       # indexed by group number
    size_t next_group           # the group that the loop's next iteration processes first
    int64_t full_pass_due_ns    # CLOCK_MONOTONIC: when the loop next processes every group, even the idle ones
    Headroom headroom
    PeerLinks peer_links
    PeerInfos peer_infos
    Identity identity


cdef inline Member* first_member(const Host* host) noexcept nogil:
    """The member of the host's first group."""
    return host.replicas.data[0].member


cdef inline Replica* wake_replica(Host* host, uint32_t group) noexcept nogil:
    """Return a group's replica, and mark it so that the loop processes it. Null if the host has no such group."""
    if group >= host.replicas.size:
        return NULL
    host.replicas.data[group].awake = True
    return &host.replicas.data[group]

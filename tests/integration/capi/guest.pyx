# distutils: language = c++
"""A third-party compiled server: it takes a handle from a Python object and reads through it without the GIL."""

from libc.stdint cimport int64_t
from libc.stdlib cimport free, malloc
from libcpp.atomic cimport atomic
cimport tenure.capi as capi


cdef extern from *:
    """
    #include <linux/filter.h>
    #include <linux/seccomp.h>
    #include <signal.h>
    #include <sys/mman.h>
    #include <sys/prctl.h>
    #include <sys/syscall.h>
    #include <sys/wait.h>
    #include <unistd.h>
    #include <atomic>

    // From now on, any system call of this thread but exit_group kills the process.
    static bool forbid_system_calls() {
        sock_filter rules[] = {
            BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(seccomp_data, nr)),
            BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_exit_group, 0, 1),
            BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
            BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_KILL_PROCESS),
        };
        sock_fprog program = {4, rules};
        return prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0 && prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program) == 0;
    }
    static void exit_now(int status) { syscall(SYS_exit_group, status); }
    static int fork_without_handlers() { return syscall(SYS_clone, SIGCHLD, 0, 0, 0, 0); }
    static void kill_and_wait(int child) {
        siginfo_t ended;
        kill(child, SIGKILL);
        waitid(P_PID, child, &ended, WEXITED | WNOWAIT);
    }

    // A page whose first write takes a second, since it faults and the handler sleeps.
    static char* slow_page;
    static std::atomic<bool> is_paused{false};
    static char* make_slow_page() {
        slow_page = static_cast<char*>(mmap(nullptr, 4096, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0));
        signal(SIGSEGV, [](int) {
            is_paused = true;
            sleep(1);
            is_paused = false;
            signal(SIGSEGV, SIG_DFL);
            mprotect(slow_page, 4096, PROT_READ | PROT_WRITE);
        });
        return slow_page;
    }
    """
    bint forbid_system_calls() noexcept nogil
    void exit_now(int status) noexcept nogil
    int fork_without_handlers() noexcept nogil
    void kill_and_wait(int child) noexcept nogil
    char* make_slow_page() noexcept nogil
    atomic[bint] is_paused

ASK, MISSING = capi.TENURE_ASK, capi.TENURE_MISSING

capi.tenure_import()


cdef class Reader:
    cdef capi.tenure_fence* handle
    cdef atomic[bint] stopped

    def __cinit__(self, fence):
        self.handle = capi.tenure_fence_from_object(fence)

    def __dealloc__(self):
        if self.handle != NULL:
            capi.tenure_fence_release(self.handle)

    def read(self) -> int:
        """Check the lease without the GIL. Return the applied index, or -1."""
        cdef int64_t index
        with nogil:
            index = capi.tenure_fence_try_lease_read(self.handle)
        return index

    def read_locally(self) -> int:
        """Like `read`, but also accepts a follower's grant."""
        return capi.tenure_fence_try_local_read(self.handle)

    def read_until_refused(self, int64_t at_most) -> int:
        """Check the lease in a loop without the GIL. Return the number of successes before the first failure."""
        cdef int64_t held = 0
        with nogil:
            while held < at_most and capi.tenure_fence_try_lease_read(self.handle) >= 0:
                held += 1
        return held

    def applied_index(self) -> int:
        return capi.tenure_fence_applied_index(self.handle)

    def lease_remaining_ns(self) -> int:
        return capi.tenure_fence_lease_remaining_ns(self.handle)

    def retain_and_release(self, int64_t count) -> None:
        """Retain and release the handle, like a server that shares it between threads."""
        cdef int64_t _i
        with nogil:
            for _i in range(count):
                capi.tenure_fence_release(capi.tenure_fence_retain(self.handle))

    def get(self, bytes key, double max_age=0):
        """Return the value, ASK or MISSING. Queries the size first, like a server with a small buffer."""
        size = self.get_into(key, bytearray(), max_age)
        if size < 0:
            return size
        value = bytearray(size)
        size = self.get_into(key, value, max_age)
        return size if size < 0 else bytes(value[:size])

    def get_into(self, bytes key, bytearray buffer, double max_age=0) -> int:
        cdef const char* name = key
        cdef char* into = buffer
        cdef size_t name_size = len(key), capacity = len(buffer)
        cdef int64_t size
        with nogil:
            size = capi.tenure_fence_try_get(self.handle, name, name_size, <int64_t>(max_age * 1e9), into, capacity)
        return size

    def read_counter(self, size_t capacity, double max_age=0):
        """Read `counter` without the GIL until `stop` is called. Each value is an increasing 8-byte number, repeated.

        Returns how many reads were answered, and how many of those were torn or went back in time.
        """
        cdef int64_t* value = <int64_t*>malloc(capacity)
        cdef int64_t size, i, newest = 0, answered = 0, wrong = 0
        with nogil:
            while not self.stopped.load():
                size = capi.tenure_fence_try_get(self.handle, "counter", 7, <int64_t>(max_age * 1e9), <char*>value, capacity)
                if size == capi.TENURE_ASK:
                    continue
                answered += 1
                if size < 8 or <size_t>size > capacity or value[0] < newest:
                    wrong += 1
                    continue
                newest = value[0]
                for i in range(size // 8):
                    if value[i] != newest:
                        wrong += 1
                        break
            free(value)
        return answered, wrong

    def read_after_killing(self, int child, bytes key):
        """Kill `child` and try each kind of read, holding the GIL throughout so that tenure's threads cannot react."""
        kill_and_wait(child)
        return (
            capi.tenure_fence_try_get(self.handle, key, len(key), 0, NULL, 0),
            capi.tenure_fence_try_get(self.handle, key, len(key), 10**15, NULL, 0),
            capi.tenure_fence_try_lease_read(self.handle),
            capi.tenure_fence_lease_remaining_ns(self.handle))

    def get_slowly(self):
        """The value of `key`, or None. The read pauses for a second while it copies."""
        cdef char* value = make_slow_page()
        cdef int64_t size
        with nogil:
            size = capi.tenure_fence_try_get(self.handle, "key", 3, 10**15, value, 4096)
        return value[:size] if size >= 0 else None

    @property
    def paused(self) -> bool:
        return is_paused.load()

    def stop(self):
        self.stopped.store(True)

    def exit_after_reads_without_system_calls(self, bytes key, double max_age):
        """Exit with 0 if a read found the value, 1 if none did, or 2 if seccomp is unavailable."""
        cdef const char* name = key
        cdef size_t name_size = len(key)
        cdef char value[64]
        cdef int _i, found = 0
        with nogil:
            capi.tenure_fence_try_get(self.handle, name, name_size, 0, value, 64)       # the thread's first read
            if not forbid_system_calls():
                exit_now(2)
            for _i in range(100000):
                found += capi.tenure_fence_try_get(self.handle, name, name_size, <int64_t>(max_age * 1e9), value, 64) > 0
            exit_now(0 if found else 1)

    def start_child_without_handlers(self, bytes key) -> int:
        """Fork without running atfork handlers and return the pid. The child exits with 0 if its reads return ASK."""
        cdef const char* name = key
        cdef size_t name_size = len(key)
        cdef char value[64]
        cdef int child = fork_without_handlers()
        if child == 0:
            exit_now(not (
                capi.tenure_fence_try_get(self.handle, name, name_size, 10**12, value, 64) == capi.TENURE_ASK
                and capi.tenure_fence_try_lease_read(self.handle) == capi.TENURE_ASK))
        return child

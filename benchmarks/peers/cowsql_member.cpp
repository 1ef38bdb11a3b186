// A hash map replicated with cowsql's raft. See clusters.py for arguments and commands.
//
// The main thread runs the library's event loop, and owns the node and the map. A second thread reads the commands.
// The callers of `write` and `read` are callbacks on the loop. In `write-from-thread`, the second thread hands each
// write to the loop and sleeps until it is done, as tenure's callers do.

#include <unistd.h>
#include <uv.h>

#include <algorithm>
#include <csignal>
#include <cstdarg>
#include <cstring>
#include <functional>
#include <iostream>
#include <sstream>
#include <thread>
#include <unordered_map>
#include <vector>

extern "C" {
#define static_assert(...)  // the assertions in raft.h are not valid C++
#include <raft.h>
#include <raft/uv.h>
#undef static_assert

#if !__GLIBC_PREREQ(2, 38)
// Debian 13's build of the library needs this one symbol that Debian 12 lacks.
int __isoc23_sscanf(const char* text, const char* format, ...) {
    va_list arguments;
    va_start(arguments, format);
    int matched = vsscanf(text, format, arguments);
    va_end(arguments);
    return matched;
}
#endif
}

namespace {

constexpr size_t KEY_BYTES = 16, VALUE_BYTES = 100, PAIR_BYTES = KEY_BYTES + VALUE_BYTES;
constexpr size_t HOT_KEYS = 1000, FILL_BATCH = 1000;
constexpr unsigned ENTRIES_PER_SNAPSHOT = 10000;

raft node;

// Exits on any error, so that a failed call never counts as a fast one.
void check(int status) {
    if (status != 0) {
        std::cerr << "cowsql: " << raft_strerror(status) << ": " << raft_errmsg(&node) << std::endl;
        _exit(1);
    }
}

double now_s() { return uv_hrtime() / 1e9; }

// ---- The state machine. Commands and snapshots are sequences of key-value pairs.

std::unordered_map<std::string, std::string> pairs;
bool took_snapshot;

void format_key(char* target, size_t number) { snprintf(target, KEY_BYTES + 1, "%016lx", number * 0x9E3779B97F4A7C15); }

raft_buffer allocate_pairs(size_t count) {
    size_t size = (count * PAIR_BYTES / 8 + 1) * 8;  // the library requires a multiple of 8
    return {memset(raft_malloc(size), 'v', size), size};
}

void insert_pairs(const raft_buffer* buffer) {
    for (size_t offset = 0; offset + PAIR_BYTES <= buffer->len; offset += PAIR_BYTES) {
        const char* pair = static_cast<const char*>(buffer->base) + offset;
        pairs[std::string(pair, KEY_BYTES)].assign(pair + KEY_BYTES, VALUE_BYTES);
    }
}

int apply_command(raft_fsm*, const raft_buffer* command, void** result) {
    insert_pairs(command);
    *result = nullptr;
    return 0;
}

int save_snapshot(raft_fsm*, raft_buffer** buffers, unsigned* count) {
    raft_buffer snapshot = allocate_pairs(pairs.size());
    char* cursor = static_cast<char*>(snapshot.base);
    for (const auto& [key, value] : pairs) {
        cursor += key.copy(cursor, KEY_BYTES);
        cursor += value.copy(cursor, VALUE_BYTES);
    }
    *buffers = static_cast<raft_buffer*>(raft_malloc(sizeof snapshot));
    **buffers = snapshot;
    *count = 1;
    took_snapshot = true;
    raft_set_snapshot_threshold(&node, ENTRIES_PER_SNAPSHOT);  // force_snapshot may have lowered it
    return 0;
}

int restore_snapshot(raft_fsm*, raft_buffer* snapshot) {
    pairs.clear();
    pairs.reserve(snapshot->len / PAIR_BYTES);
    insert_pairs(snapshot);
    raft_free(snapshot->base);
    return 0;
}

// ---- Handing work from the second thread to the loop.

uv_async_t notifier;
uv_sem_t job_finished;
std::function<void()> pending_job;

void start_pending_job(uv_async_t*) {
    auto job = std::move(pending_job);  // the other thread may submit the next job before this one has returned
    job();
}

void finish_job() { uv_sem_post(&job_finished); }

// Blocks until the job, or a callback that it has set up, calls finish_job.
void run_on_loop(std::function<void()> job) {
    pending_job = std::move(job);
    uv_async_send(&notifier);
    uv_sem_wait(&job_finished);
}

bool test_on_loop(const std::function<bool()>& condition) {
    bool result = false;
    run_on_loop([&] {
        result = condition();
        finish_job();
    });
    return result;
}

void wait_until(const std::function<bool()>& condition) {
    while (!test_on_loop(condition)) usleep(2000);
}

// ---- Workloads.

struct Load {
    double deadline_s = 0;
    size_t callers = 0;  // number still running
    size_t next_key = 0;
    std::vector<double> timings;
} load;

struct Writer {
    struct raft_apply request;
    double called_s;
};

void propose(struct raft_apply* request, size_t first, size_t count, raft_apply_cb on_applied) {
    raft_buffer command = allocate_pairs(count);
    for (size_t i = 0; i < count; i++) format_key(static_cast<char*>(command.base) + i * PAIR_BYTES, first + i);
    check(raft_apply(&node, request, &command, 1, on_applied));
}

void write_and_wait(size_t first, size_t count) {
    static struct raft_apply request;
    run_on_loop([=] {
        propose(&request, first, count, [](struct raft_apply*, int status, void*) {
            check(status);
            finish_job();
        });
    });
}

void keep_writing(Writer* writer) {
    writer->called_s = now_s();
    writer->request.data = writer;
    propose(&writer->request, load.next_key++ % HOT_KEYS, 1, [](struct raft_apply* request, int status, void*) {
        check(status);
        auto* caller = static_cast<Writer*>(request->data);
        load.timings.push_back(now_s() - caller->called_s);
        if (now_s() < load.deadline_s) {
            keep_writing(caller);
        } else if (--load.callers == 0) {
            finish_job();
        }
    });
}

// The library has no ReadIndex. All waiting readers share one barrier, which is a synced entry in the log.
void keep_reading() {
    static struct raft_barrier barrier;
    static double called_s;
    called_s = now_s();
    check(raft_barrier(&node, &barrier, [](struct raft_barrier*, int status) {
        check(status);
        for (size_t i = 0; i < load.callers; i++) {
            char key[KEY_BYTES + 1];
            format_key(key, load.next_key++ % HOT_KEYS);
            pairs.at(key);
            load.timings.push_back(now_s() - called_s);
        }
        if (now_s() < load.deadline_s) {
            keep_reading();
        } else {
            finish_job();
        }
    }));
}

double percentile(std::vector<double>& timings, size_t percent) {
    auto position = timings.begin() + timings.size() * percent / 100;
    std::nth_element(timings.begin(), position, timings.end());
    return *position;
}

// Returns the call count, the elapsed seconds, and the p50 and p99 latencies.
std::string measure(const std::string& verb, size_t callers, double seconds) {
    double began_s = now_s();
    load.deadline_s = began_s + seconds;
    load.callers = callers;
    load.timings.clear();
    if (verb == "write") {
        std::vector<Writer> writers(callers);
        run_on_loop([&] {
            for (Writer& writer : writers) keep_writing(&writer);
        });
    } else if (verb == "write-from-thread") {
        for (double called_s = began_s; called_s < load.deadline_s; called_s = now_s()) {
            write_and_wait(load.next_key++ % HOT_KEYS, 1);
            load.timings.push_back(now_s() - called_s);
        }
    } else if (verb == "read") {
        run_on_loop(keep_reading);
    } else {
        throw std::invalid_argument("unknown command: " + verb);
    }
    std::ostringstream answer;
    answer << load.timings.size() << " " << now_s() - began_s;
    answer << " " << percentile(load.timings, 50) << " " << percentile(load.timings, 99);
    return answer.str();
}

// ---- Commands and startup.

// Lowers the threshold so that the next entry triggers a snapshot, and waits for it.
void force_snapshot() {
    run_on_loop([] {
        took_snapshot = false;
        raft_set_snapshot_threshold(&node, 1);
        raft_set_snapshot_trailing(&node, 16);
        finish_job();
    });
    wait_until([] { return took_snapshot; });
}

std::string execute(const std::string& verb, size_t count, double seconds) {
    if (verb == "leads") {
        return test_on_loop([] { return raft_state(&node) == RAFT_LEADER; }) ? "1" : "0";
    } else if (verb == "fill") {
        for (size_t first = 0; first < count; first += FILL_BATCH) write_and_wait(first, FILL_BATCH);
    } else if (verb == "holds") {
        wait_until([=] { return pairs.size() >= count; });
    } else if (verb == "snapshot") {
        force_snapshot();
    } else {
        return measure(verb, count, seconds);
    }
    return "1";
}

void serve_commands() {
    std::string verb;
    size_t count;
    double seconds;
    while (std::cin >> verb >> count >> seconds) std::cout << execute(verb, count, seconds) << std::endl;
    _exit(0);
}

void start_node(const char* folder, int id, char** addresses) {
    static raft_fsm machine;
    machine.version = 1;
    machine.apply = apply_command;
    machine.snapshot = save_snapshot;
    machine.restore = restore_snapshot;

    static raft_uv_transport transport;
    static raft_io io;
    transport.version = 1;
    check(raft_uv_tcp_init(&transport, uv_default_loop()));
    check(raft_uv_init(&io, uv_default_loop(), folder, &transport));
    check(raft_init(&node, &io, &machine, id, addresses[id - 1]));

    raft_configuration members;
    raft_configuration_init(&members);
    for (int i = 0; i < 3; i++) check(raft_configuration_add(&members, i + 1, addresses[i], RAFT_VOTER));
    int status = raft_bootstrap(&node, &members);
    if (status != RAFT_CANTBOOTSTRAP) check(status);  // RAFT_CANTBOOTSTRAP is normal on restart

    raft_set_snapshot_threshold(&node, ENTRIES_PER_SNAPSHOT);
    raft_set_pre_vote(&node, true);
    raft_set_max_inflight_entries(&node, 1024);  // enough for 1,000 callers
    check(raft_start(&node));
}

}  // namespace

int main(int, char** arguments) {
    signal(SIGPIPE, SIG_IGN);
    start_node(arguments[1], atoi(arguments[2]), arguments + 3);
    uv_sem_init(&job_finished, 0);
    uv_async_init(uv_default_loop(), &notifier, start_pending_job);
    std::thread commands(serve_commands);
    return uv_run(uv_default_loop(), UV_RUN_DEFAULT);
}

// A small HTTP server in C that answers `GET /KEY` from a tenure store. docs/c-interface.md says how to build and run it.
//
// Its threads read the store's memory without the GIL, so they keep serving while Python is busy. If a local read is not
// possible, a thread takes the GIL and calls `store.get`. The `Answered-By` header shows which path was used.
//
// For simplicity, there is no keep-alive, URL decoding or authentication.
#include <Python.h>

#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

#include "tenure/capi.hpp"

enum { THREADS = 4, REQUEST_BYTES = 4096, FIRST_CAPACITY = 4096, CLIENT_TIMEOUT_S = 5, FAILED = -100 };

typedef struct {
    PyObject* store;
    tenure_fence* handle;
    int listener;
    double max_age_s;
} Server;

typedef struct {
    char* bytes;
    size_t capacity;
} Buffer;

static int reserve(Buffer* buffer, size_t size) {
    if (size <= buffer->capacity) return 1;
    char* larger = realloc(buffer->bytes, size);
    if (larger == NULL) return 0;
    *buffer = (Buffer){larger, size};
    return 1;
}

// Returns the value's size, TENURE_MISSING or TENURE_ASK. Does not need the GIL.
static int64_t read_from_memory(const Server* server, const char* key, size_t key_size, Buffer* value) {
    const int64_t max_age_ns = (int64_t)(server->max_age_s * 1e9);
    for (;;) {  // loop, since the value can grow between reads
        int64_t size = tenure_fence_try_get(server->handle, key, key_size, max_age_ns, value->bytes, value->capacity);
        if (size < 0 || (size_t)size <= value->capacity) return size;
        if (!reserve(value, (size_t)size)) return TENURE_ASK;
    }
}

// Returns the value's size, TENURE_MISSING or FAILED. May block on the GIL and on the cluster.
static int64_t ask_python(const Server* server, const char* key, size_t key_size, Buffer* value) {
    PyGILState_STATE gil = PyGILState_Ensure();
    PyObject* get = PyObject_GetAttrString(server->store, "get");
    PyObject* arguments = get ? Py_BuildValue("(N)", PyBytes_FromStringAndSize(key, (Py_ssize_t)key_size)) : NULL;
    PyObject* keywords = arguments ? Py_BuildValue("{sd}", "max_age", server->max_age_s) : NULL;
    PyObject* found = keywords ? PyObject_Call(get, arguments, keywords) : NULL;
    int64_t size = FAILED;
    if (found == NULL) {
        PyErr_WriteUnraisable(server->store);
    } else if (found == Py_None) {
        size = TENURE_MISSING;
    } else if (reserve(value, (size_t)PyBytes_Size(found) + 1)) {
        size = PyBytes_Size(found);
        memcpy(value->bytes, PyBytes_AsString(found), (size_t)size);
    }
    Py_XDECREF(found);
    Py_XDECREF(keywords);
    Py_XDECREF(arguments);
    Py_XDECREF(get);
    PyGILState_Release(gil);
    return size;
}

static void reply(int client, const char* status, const char* way, const char* body, size_t size) {
    char head[128];
    int head_size = snprintf(head, sizeof head, "HTTP/1.0 %s\r\nAnswered-By: %s\r\nContent-Length: %zu\r\n\r\n", status, way, size);
    if (send(client, head, (size_t)head_size, MSG_NOSIGNAL | (size ? MSG_MORE : 0)) == head_size && size)
        send(client, body, size, MSG_NOSIGNAL);
}

// Reads a request. Returns 0 if the client stalls, disconnects or sends too much.
static int receive_request(int client, char* request) {
    size_t size = 0;
    do {
        ssize_t more = recv(client, request + size, REQUEST_BYTES - 1 - size, 0);
        if (more <= 0) return 0;
        size += (size_t)more;
        request[size] = '\0';
    } while (strstr(request, "\r\n\r\n") == NULL);
    return 1;
}

static void answer(const Server* server, int client, Buffer* value) {
    char request[REQUEST_BYTES];
    if (!receive_request(client, request) || strncmp(request, "GET /", 5) != 0) {
        reply(client, "400 Bad Request", "none", NULL, 0);
        return;
    }
    const char* key = request + 5;
    const size_t key_size = strcspn(key, " \r");
    const char* way = "memory";
    int64_t size = read_from_memory(server, key, key_size, value);
    if (size == TENURE_ASK) {
        way = "python";
        size = ask_python(server, key, key_size, value);
    }
    if (size >= 0) reply(client, "200 OK", way, value->bytes, (size_t)size);
    else reply(client, size == TENURE_MISSING ? "404 Not Found" : "503 Service Unavailable", way, NULL, 0);
}

static void* accept_clients(void* argument) {
    const Server* server = argument;
    const struct timeval timeout = {CLIENT_TIMEOUT_S, 0};
    Buffer value = {NULL, 0};
    reserve(&value, FIRST_CAPACITY);
    for (;;) {
        int client = accept(server->listener, NULL, NULL);
        if (client < 0) {
            if (errno == EINVAL || errno == EBADF || errno == ENOTSOCK) break;  // the listener was shut down
            usleep(10000);                                                      // retry transient errors such as EMFILE
            continue;
        }
        setsockopt(client, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
        setsockopt(client, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout);
        answer(server, client, &value);
        close(client);
    }
    free(value.bytes);
    return NULL;
}

static PyObject* serve(PyObject* module, PyObject* arguments) {
    Server server = {.max_age_s = 0};
    if (!PyArg_ParseTuple(arguments, "Oi|d", &server.store, &server.listener, &server.max_age_s)) return NULL;
    if (!(server.max_age_s >= 0 && server.max_age_s < 1e9)) return PyErr_Format(PyExc_ValueError, "max_age is out of range");
    server.handle = tenure_fence_from_object(server.store);
    if (server.handle == NULL) return NULL;
    pthread_t threads[THREADS];
    int started = 0;
    Py_BEGIN_ALLOW_THREADS
    while (started < THREADS && pthread_create(&threads[started], NULL, accept_clients, &server) == 0) started++;
    for (int i = 0; i < started; i++) pthread_join(threads[i], NULL);
    Py_END_ALLOW_THREADS
    tenure_fence_release(server.handle);
    if (started == 0) return PyErr_Format(PyExc_RuntimeError, "no thread could be started");
    Py_RETURN_NONE;
}

static int import_tenure(PyObject* module) { return tenure_import(); }

static PyMethodDef methods[] = {
    {"serve", serve, METH_VARARGS,
     "serve(store, listener_fd, max_age=0, /)\n--\n\nAnswer requests until the listening socket is shut down."},
    {NULL, NULL, 0, NULL},
};

static PyModuleDef_Slot slots[] = {
    {Py_mod_exec, import_tenure},
#ifdef Py_GIL_DISABLED
    {Py_mod_gil, Py_MOD_GIL_NOT_USED},
#endif
    {0, NULL},
};

static PyModuleDef definition = {PyModuleDef_HEAD_INIT, .m_name = "key_server", .m_methods = methods, .m_slots = slots};

PyMODINIT_FUNC PyInit_key_server(void) { return PyModuleDef_Init(&definition); }

// The C interface of tenure, for other compiled servers in C or C++: a table of functions behind the capsule
// "tenure._core.capsule.api". No library is linked: import tenure, fetch the table once, keep it until the process exits.
// docs/c-interface.md is its manual.
//
// Rules. `tenure_import` and `tenure_fence_from_object` need the GIL (or an attached thread); everything else needs neither
// the GIL nor a Python thread, and may be called from any thread. Reads never block. A handle is reference-counted: release
// it once for each `from_object` or `retain`. It is safe to use after the store and the engine are gone, or after a fork;
// reads then return TENURE_ASK.
//
// Versions. `version` changes when a function changes its meaning; functions are only ever added at the end, and
// `size_bytes` is the size of the installed version's table.
#pragma once
#include <Python.h>

#include <stddef.h>
#include <stdint.h>

#define TENURE_CAPI_NAME "tenure._core.capsule.api"
#define TENURE_CAPI_VERSION 1u

#define TENURE_ASK (-1)      // cannot be served from local memory now: call `store.get` with the GIL
#define TENURE_MISSING (-2)  // the key has no value

typedef struct tenure_fence tenure_fence;  // opaque

typedef struct tenure_capi {
    uint32_t version;
    uint32_t size_bytes;
    tenure_fence* (*fence_from_object)(PyObject* object);   // needs the GIL; a new handle, or null with an exception set
    tenure_fence* (*fence_retain)(tenure_fence* handle);  // adds a reference to the handle
    void (*fence_release)(tenure_fence* handle);  // releases one reference; the last one frees the handle
    int64_t (*fence_try_lease_read)(tenure_fence* handle);  // the applied index; -1 without a valid lease: ask a quorum
    int64_t (*fence_applied_index)(tenure_fence* handle);  // the applied index, with no promise that it is recent
    int64_t (*fence_lease_remaining_ns)(tenure_fence* handle);  // how long the lease remains valid; 0 without one
    // copies a value into the buffer if it fits; returns its size, TENURE_MISSING or TENURE_ASK
    int64_t (*fence_try_get)(tenure_fence* handle, const char* key, size_t key_size, int64_t max_age_ns, char* buffer,
                             size_t capacity);
    int64_t (*fence_try_local_read)(tenure_fence* handle);  // like fence_try_lease_read, but also accepts a grant
} tenure_capi;

// The table, once tenure_import succeeded in this translation unit.
static const tenure_capi* tenure_api = NULL;

// Returns 0, or -1 with an exception set (ImportError if the installed table is too old).
static inline int tenure_import(void) {
    PyObject* module = PyImport_ImportModule("tenure._core.capsule");
    if (module == NULL) return -1;
    PyObject* capsule = PyObject_GetAttrString(module, "api");
    Py_DECREF(module);
    if (capsule == NULL) return -1;
    const tenure_capi* table = (const tenure_capi*)PyCapsule_GetPointer(capsule, TENURE_CAPI_NAME);
    Py_DECREF(capsule);  // the table is static: it outlives the capsule
    if (table == NULL) return -1;
    if (table->version != TENURE_CAPI_VERSION || table->size_bytes < sizeof(tenure_capi)) {
        PyErr_Format(PyExc_ImportError,
                     "tenure's C interface is version %u (%u bytes); this module was built for version %u (%u bytes)",
                     table->version, table->size_bytes, TENURE_CAPI_VERSION, (unsigned)sizeof(tenure_capi));
        return -1;
    }
    tenure_api = table;
    return 0;
}

static inline tenure_fence* tenure_fence_from_object(PyObject* object) { return tenure_api->fence_from_object(object); }
static inline tenure_fence* tenure_fence_retain(tenure_fence* handle) { return tenure_api->fence_retain(handle); }
static inline void tenure_fence_release(tenure_fence* handle) { tenure_api->fence_release(handle); }
static inline int64_t tenure_fence_try_lease_read(tenure_fence* handle) {
    return tenure_api->fence_try_lease_read(handle);
}
static inline int64_t tenure_fence_try_local_read(tenure_fence* handle) {
    return tenure_api->fence_try_local_read(handle);
}
static inline int64_t tenure_fence_applied_index(tenure_fence* handle) { return tenure_api->fence_applied_index(handle); }
static inline int64_t tenure_fence_lease_remaining_ns(tenure_fence* handle) {
    return tenure_api->fence_lease_remaining_ns(handle);
}
static inline int64_t tenure_fence_try_get(tenure_fence* handle, const char* key, size_t key_size, int64_t max_age_ns,
                                           char* buffer, size_t capacity) {
    return tenure_api->fence_try_get(handle, key, key_size, max_age_ns, buffer, capacity);
}

// The headers that most modules include. setup.py compiles them once for a build instead of once for each module.
// None of tenure's own headers belongs here: a change to it would not rebuild the modules.
// Nor do <string>, <mutex> and the containers: every module would instantiate their templates.
#define PY_SSIZE_T_CLEAN
#define _GLIBCXX_BITS_SPECFUN_H 1  // leaves the Bessel functions and similar ones out of <cmath>, for the same reason
#ifndef __clang__
// What Cython marks like this runs once, at import. Optimizing it would take a tenth of the build.
#define CYTHON_SMALL_CODE __attribute__((cold, optimize("O0")))
#endif
#include <Python.h>

#include <fcntl.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>

#include <atomic>
#include <cmath>
#include <cstdint>
#include <cstdlib>
#include <cstring>
#include <new>
#include <utility>

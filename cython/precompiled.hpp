// The headers that Cython includes in every module. setup.py compiles them once for a build instead of once for each module.
// None of tenure's own headers belongs here: a change to it would not rebuild the modules.
#define PY_SSIZE_T_CLEAN
#include <Python.h>

#include <atomic>
#include <cmath>
#include <cstdint>
#include <cstdlib>
#include <cstring>
#include <mutex>
#include <new>
#include <utility>

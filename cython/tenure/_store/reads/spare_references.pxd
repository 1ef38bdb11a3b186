"""Borrows a shared object without writing to a shared cache line. See `spare_references.hpp`."""

from cpython.object cimport PyObject


cdef extern from "tenure/_store/reads/spare_references.hpp" namespace "tenure":
    cdef struct SpareReferences:
        pass

    cdef struct Loan:
        PyObject* object

    cdef struct ReaderTracker:
        pass

    bint loan_begin(Loan* loan, SpareReferences* spares) noexcept
    void loan_fill(Loan* loan, PyObject* object) noexcept
    void loan_end(Loan* loan) noexcept
    void spares_drop(SpareReferences* spares) noexcept
    void spares_free(SpareReferences* spares) noexcept
    void defer_reference_count(PyObject* object) noexcept
    void note_reader(ReaderTracker* readers, PyObject* object) noexcept

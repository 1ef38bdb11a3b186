"""A growable array whose growth returns a code instead of throwing. A zeroed struct holds an empty one.

A `Vec[char]` is also the buffer for all output of variable length; `vec.hpp` has the rules.
"""


cdef extern from "tenure/_core/vec.hpp" namespace "tenure" nogil:
    cdef cppclass Vec[T]:
        T* data
        size_t size
        size_t capacity
        # a `put` since the last `clear` found no space and wrote nothing, so the contents must not be used
        bint failed
        T& operator[](size_t index) noexcept
        # Reserves capacity for `wanted` elements in total. The reservation lasts until the next `reserve` or `clear`.
        bint reserve(size_t wanted) noexcept
        bint push(const T& value) noexcept
        bint insert(size_t at, const T& value) noexcept
        void remove(size_t at) noexcept
        void remove(size_t at, size_t count) noexcept
        void clear() noexcept
        void release() noexcept

        # Initializes an empty array in the caller's memory. It cannot grow, and needs no `release`.
        void borrow(T* memory, size_t count) noexcept
        bint is_filled() noexcept                   # whether the writes filled the borrowed memory exactly

        # The next three allocate as needed. False or null means out of memory, and nothing was added. `elements` must not
        # point into the array.
        bint append(const void* elements, size_t count) noexcept
        # Replaces the contents. After a success `data` is not null, even if `count` is 0.
        bint assign(const void* elements, size_t count) noexcept
        T* extend(size_t count) noexcept            # adds elements that the caller fills in

        # The next two append to memory that was reserved or borrowed. If that is too small and the array cannot grow,
        # they write nothing and set `failed`.
        void put(const void* elements, size_t count) noexcept
        void put_byte(char byte) noexcept

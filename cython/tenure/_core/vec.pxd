"""A growable array whose growth returns a code instead of throwing. A zeroed struct holds an empty one.

A `Vec[char]` is also the writer of all output of variable length; `vec.hpp` has the rules.
"""


cdef extern from "tenure/_core/vec.hpp" namespace "tenure" nogil:
    cdef cppclass Vec[T]:
        T* data
        size_t size
        size_t capacity
        bint failed             # a `put` was dropped since the last `clear`, so the contents must not be used
        T& operator[](size_t index) noexcept
        bint reserve(size_t wanted) noexcept        # in total; it holds until the next `reserve` or `clear`
        bint push(const T& value) noexcept
        bint insert(size_t at, const T& value) noexcept
        void remove(size_t at) noexcept
        void remove(size_t at, size_t count) noexcept
        void clear() noexcept
        void release() noexcept

        # Initializes an empty array in the caller's memory. It cannot grow, and needs no `release`.
        void borrow(T* memory, size_t count) noexcept
        bint is_filled() noexcept                   # exactly the borrowed memory was written

        # These allocate. False or null: no memory, and nothing was added. `elements` must lie outside the array.
        bint append(const void* elements, size_t count) noexcept
        bint assign(const void* elements, size_t count) noexcept    # afterwards `data` is not null
        T* extend(size_t count) noexcept            # adds elements that the caller fills in

        # These append to reserved or borrowed memory.
        void put(const void* elements, size_t count) noexcept
        void put_byte(char byte) noexcept

// A growable array for code that runs without exceptions: growth uses nothrow allocation and reports failure by its
// return value. Elements are trivially copyable (plain structs whose owned pointers their owner releases), so an array
// may itself be a member of a plain struct and moves by copying its bytes. It never runs constructors or destructors.
//
// A Vec<char> is also the buffer for all output of variable length. No method writes beyond the capacity:
//
//   append, assign, extend   allocate what they need, and return whether they could.
//   put, put_byte            are for output that must not fail half way: call `reserve` or `borrow` first. If
//                            the reservation was too small, they allocate. If that is impossible, they write nothing and
//                            set `failed`, which the consumer of the output checks.
//
// Under AddressSanitizer, the memory beyond the last reservation is poisoned, and a `put` beyond it is an error.
#pragma once
#include <cstddef>
#include <cstdlib>
#include <cstring>
#include <type_traits>

#if defined(__SANITIZE_ADDRESS__)
#define TENURE_POISONS 1
#elif defined(__has_feature)
#if __has_feature(address_sanitizer)
#define TENURE_POISONS 1
#endif
#endif
#ifdef TENURE_POISONS
#include <sanitizer/asan_interface.h>
#endif

namespace tenure {

template <class T>
struct Vec {
    // The first allocation is kept small, because malloc serves up to 1 KiB from the thread's own cache.
    static constexpr std::size_t FIRST_CAPACITY = sizeof(T) <= 128 ? 8 : 2;
    static constexpr std::size_t MAX_CAPACITY = static_cast<std::size_t>(-1) / 2 / sizeof(T);

    T* data;
    std::size_t size;
    std::size_t capacity;  // size <= capacity
    bool failed;           // a `put` or `put_byte` found no space and wrote nothing; reset by `clear`
    bool borrowed;         // `data` is the caller's memory: it neither grows nor is freed
#ifdef TENURE_POISONS
    std::size_t poisoned;  // how many elements at the end of the capacity are poisoned for AddressSanitizer
#endif

    T& operator[](std::size_t i) noexcept { return data[i]; }
    const T& operator[](std::size_t i) const noexcept { return data[i]; }

    bool reserve(std::size_t wanted) noexcept {
        if (wanted > capacity && !grow(wanted - size)) return false;
        poison_from(wanted > size ? wanted : size);
        return true;
    }

    bool push(const T& value) noexcept {
        T copy = value;  // `value` may live inside this array, which can move
        if (!ensure_spare_capacity(1)) return false;
        data[size++] = copy;
        return true;
    }

    bool insert(std::size_t at, const T& value) noexcept {
        T copy = value;
        if (!ensure_spare_capacity(1)) return false;
        if (size != at)
            std::memmove(static_cast<void*>(data + at + 1), static_cast<void*>(data + at), (size - at) * sizeof(T));
        data[at] = copy;
        size++;
        return true;
    }

    void remove(std::size_t at, std::size_t count = 1) noexcept {
        if (size != at + count)  // memmove must not be given the null `data` of an empty array
            std::memmove(static_cast<void*>(data + at), static_cast<void*>(data + at + count),
                         (size - at - count) * sizeof(T));
        size -= count;
    }

    void clear() noexcept {
        size = 0;
        failed = false;
        poison_from(0);
    }

    void release() noexcept {
        // Most arrays never allocate, and the check for null saves them the call to free.
        if (data != nullptr && !borrowed) std::free(static_cast<void*>(data));
        *this = Vec{};
    }

    void borrow(T* memory, std::size_t count) noexcept { *this = Vec{memory, 0, count, false, true}; }

    bool is_filled() const noexcept { return !failed && size == capacity; }

    bool append(const void* elements, std::size_t count) noexcept {
        if (!ensure_spare_capacity(count)) return false;
        copy_in(elements, count);
        return true;
    }

    bool assign(const void* elements, std::size_t count) noexcept {
        clear();
        return (data != nullptr || grow(count)) && append(elements, count);
    }

    T* extend(std::size_t count) noexcept {
        if ((data == nullptr && !grow(count)) || !ensure_spare_capacity(count)) return nullptr;
        size += count;
        return data + size - count;
    }

    void put(const void* elements, std::size_t count) noexcept {
        if (is_writable(count)) copy_in(elements, count);
    }

    void put_byte(char byte) noexcept {
        if (is_writable(1)) data[size++] = byte;
    }

  private:
    void copy_in(const void* elements, std::size_t count) noexcept {
        if (count == 0) return;  // memcpy must not be given null pointers
        T* end = data + size;
        size += count;
        std::memcpy(static_cast<void*>(end), elements, count * sizeof(T));
    }

    // Ensures capacity for `count` more elements. Differs from reserve(size + count) in two ways: the sum cannot
    // overflow, and under AddressSanitizer a larger, earlier reservation stays writable.
    bool ensure_spare_capacity(std::size_t count) noexcept {
        if (__builtin_expect(count > capacity - size, 0) && !grow(count)) return false;
#ifdef TENURE_POISONS
        if (size + count > capacity - poisoned) poison_from(size + count);
#endif
        return true;
    }

    bool is_writable(std::size_t count) noexcept { return count <= capacity - size || exceed_reservation(count); }

    __attribute__((noinline, cold)) bool exceed_reservation(std::size_t count) noexcept {
#ifdef TENURE_POISONS
        void* frame = __builtin_frame_address(0);
        __asan_report_error(__builtin_return_address(0), frame, frame, data + capacity, true, count * sizeof(T));
#endif
        if (ensure_spare_capacity(count)) return true;
        failed = true;
        return false;
    }

    // Allocates for at least `count` elements beyond the size.
    __attribute__((noinline)) bool grow(std::size_t count) noexcept {
        static_assert(std::is_trivially_copyable<T>::value, "Vec moves its elements by copying bytes");
        if (borrowed || count > MAX_CAPACITY - size) return false;
        std::size_t grown = capacity ? capacity * 2 : FIRST_CAPACITY;
        if (grown < size + count) grown = size + count;
        void* moved = std::realloc(static_cast<void*>(data), grown * sizeof(T));
        if (moved == nullptr) return false;
        data = static_cast<T*>(moved);
        capacity = grown;
#ifdef TENURE_POISONS
        poisoned = 0;
#endif
        poison_from(size + count);
        return true;
    }

    void poison_from(std::size_t first) noexcept {
#ifdef TENURE_POISONS
        if (borrowed) return;  // borrowed memory would stay poisoned after this array is gone
        const std::size_t before = capacity - poisoned;
        if (first > before) __asan_unpoison_memory_region(data + before, (first - before) * sizeof(T));
        if (first < before) __asan_poison_memory_region(data + first, (before - first) * sizeof(T));
        poisoned = capacity - first;
#endif
    }
};

}  // namespace tenure

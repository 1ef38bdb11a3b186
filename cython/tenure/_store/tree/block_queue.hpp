// A queue of plain structs for code that runs without exceptions: the counterpart of the array Vec. Memory is allocated
// in blocks. Adding an element never copies the earlier ones, so no call takes long, however long the queue is. Blocks
// are freed as the queue empties.
//
// Elements have positions, which count from the first element that was ever added and never change. Zeroed bytes are an
// empty queue. The queue never runs constructors or destructors.
#pragma once
#include <cstddef>
#include <cstdint>
#include <cstdlib>
#include <type_traits>

namespace tenure {

template <class T>
struct BlockQueue {
    static constexpr std::uint64_t BLOCK = 256;     // elements in one block
    // The spare capacity, in elements, that is kept so that a queue of steady size never allocates.
    static constexpr std::uint64_t SPARE = 4 * BLOCK;

    T** blocks;              // a ring of pointers: position p is in the block at index (p / BLOCK) % capacity
    std::uint64_t capacity;  // pointers in the ring: 0 or a power of two
    std::uint64_t first;     // position of the first element
    std::uint64_t end;       // position after the last element
    std::uint64_t reserved;  // position after the last allocated element: the end of a block

    bool empty() const noexcept { return first == end; }
    std::uint64_t size() const noexcept { return end - first; }
    T& operator[](std::uint64_t position) noexcept { return block(position)[position % BLOCK]; }
    const T& operator[](std::uint64_t position) const noexcept { return block(position)[position % BLOCK]; }

    // Reserves capacity for `count` more elements, so that that many calls of `add` cannot fail.
    bool reserve(std::uint64_t count) noexcept {
        while (reserved - end < count)
            if (!add_block()) return false;
        return true;
    }

    // Appends an element. The caller must have reserved capacity for it.
    void add(const T& value) noexcept {
        block(end)[end % BLOCK] = value;
        end++;
    }

    bool push(const T& value) noexcept {
        if (!reserve(1)) return false;
        add(value);
        return true;
    }

    void drop_first() noexcept {
        first++;
        if (first % BLOCK != 0) return;
        T* emptied = block(first - 1);
        if (reserved - end < SPARE) {
            block(reserved) = emptied;
            reserved += BLOCK;
        } else {
            std::free(emptied);
        }
    }

    void drop_last() noexcept {
        end--;
        if (reserved - end < SPARE + BLOCK) return;
        reserved -= BLOCK;
        std::free(block(reserved));
    }

    void release() noexcept {
        for (std::uint64_t at = first / BLOCK * BLOCK; at < reserved; at += BLOCK) std::free(block(at));
        std::free(blocks);
        *this = BlockQueue{};
    }

  private:
    T*& block(std::uint64_t position) noexcept { return blocks[position / BLOCK & (capacity - 1)]; }
    T* block(std::uint64_t position) const noexcept { return blocks[position / BLOCK & (capacity - 1)]; }

    bool add_block() noexcept {
        static_assert(std::is_trivially_copyable<T>::value, "elements are copied as bytes");
        if (reserved / BLOCK - first / BLOCK == capacity && !widen()) return false;
        T* added = static_cast<T*>(std::malloc(BLOCK * sizeof(T)));
        if (added == nullptr) return false;
        block(reserved) = added;
        reserved += BLOCK;
        return true;
    }

    bool widen() noexcept {
        const std::uint64_t wider = capacity ? capacity * 2 : 4;
        T** moved = static_cast<T**>(std::malloc(wider * sizeof(T*)));
        if (moved == nullptr) return false;
        for (std::uint64_t number = first / BLOCK; number < reserved / BLOCK; number++)
            moved[number & (wider - 1)] = blocks[number & (capacity - 1)];
        std::free(blocks);
        blocks = moved;
        capacity = wider;
        return true;
    }
};

}  // namespace tenure

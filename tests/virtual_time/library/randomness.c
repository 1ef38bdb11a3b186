/* Seeded random numbers for the simulation and for the program, and the hash of a run's data. */

#include "simulation.h"

#include <sys/random.h>

/* The streams are separate, so that one more call of `os.urandom` does not change the schedule. */
static uint64_t simulation_stream;
static uint64_t program_stream;

uint64_t mix(uint64_t value) {
    value = (value ^ (value >> 32)) * 0xd6e8feb86659fd93;
    value = (value ^ (value >> 32)) * 0xd6e8feb86659fd93;
    return value ^ (value >> 32);
}

static uint64_t draw(uint64_t *stream) {
    *stream += 0x9e3779b97f4a7c15;
    return mix(*stream);
}

void seed_randomness(uint64_t seed) {
    simulation_stream = mix(seed);
    program_stream = mix(~seed);
}

uint64_t random_below(uint64_t limit) {
    return ((unsigned __int128)draw(&simulation_stream) * limit) >> 64;
}

/* Draws a duration so that every order of magnitude between the bounds is equally likely. */
Nanoseconds random_duration(Nanoseconds low, Nanoseconds high) {
    if (high <= low)
        return low;
    int doublings = 64 - __builtin_clzll(high / MAX(low, 1));
    Nanoseconds ceiling = high >> random_below(doublings);
    Nanoseconds duration = ceiling - (Nanoseconds)random_below(ceiling / 2 + 1);
    return MAX(low, duration);
}

void hash_data(const void *data, size_t size) {
    for (size_t offset = 0; offset < size; offset += sizeof(uint64_t)) {
        uint64_t word = 0;
        memcpy(&word, (const char *)data + offset, MIN(sizeof word, size - offset));
        world.data_hash = mix(world.data_hash + word);
    }
}

EXPORTED ssize_t getrandom(void *into, size_t size, UNUSED unsigned flags) {
    for (size_t i = 0; i < size; i++)
        ((char *)into)[i] = draw(&program_stream);
    return size;
}

EXPORTED int getentropy(void *into, size_t size) {
    return getrandom(into, size, 0) < 0 ? -1 : 0;
}

/* Replaces the source of std::random_device. */
EXPORTED unsigned read_random_device(void *device) __asm__("_ZNSt13random_device9_M_getvalEv");
unsigned read_random_device(UNUSED void *device) {
    return draw(&program_stream);
}

/* The result is above the kernel's limit, so that it names no real process. */
EXPORTED pid_t getpid(void) {
    return 5000000;
}

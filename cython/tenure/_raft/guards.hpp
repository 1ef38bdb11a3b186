// A *guard* is a safety check that prevents one hazard (guards.pxd). In production every guard is on, as a constant that
// costs nothing. In the *proof build*, compiled with TENURE_PROOF, each guard can be switched off per member, so that the
// simulator can show what breaks without it.
#pragma once
#include <cstdint>

// One bit for each guard that is switched off.
typedef unsigned __int128 TenureGuardSet __attribute__((aligned(8)));

#ifdef TENURE_PROOF
#define TENURE_GUARD(guards_off, guard) ((((guards_off) >> (guard)) & 1) == 0)
#define TENURE_PROOF_BUILD 1
#else
#define TENURE_GUARD(guards_off, guard) ((void)(guards_off), true)
#define TENURE_PROOF_BUILD 0
#endif

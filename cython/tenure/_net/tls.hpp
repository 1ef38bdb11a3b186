// The context shared by TLS connections; the struct is declared to Cython in tls.pxd.
#pragma once
#include <atomic>
#include <cstdint>
#include <new>

namespace tenure {

constexpr int TLS_MAX_SECRETS = 8;
constexpr int TLS_IDENTITY_BYTES = 16;
constexpr int TLS_KEY_BYTES = 32;

struct TlsSecret {
    unsigned char identity[TLS_IDENTITY_BYTES];  // names the secret without revealing it
    unsigned char key[TLS_KEY_BYTES];
};

struct TlsContext {
    std::atomic<int32_t> references{1};
    void* context = nullptr;  // SSL_CTX
    uint32_t secrets_count = 0;
    TlsSecret secrets[TLS_MAX_SECRETS];
};

inline TlsContext* tls_context_new() noexcept { return new (std::nothrow) TlsContext{}; }

inline TlsContext* tls_context_retain(TlsContext* context) noexcept {
    // relaxed: the caller already holds a reference, so nothing has to be ordered by taking another
    if (context != nullptr) context->references.fetch_add(1, std::memory_order_relaxed);
    return context;
}

// Drops a reference. Returns true if it was the last one; the caller must then free the context.
inline bool tls_context_drop(TlsContext* context) noexcept {
    // acq_rel: every use before any release happens before the memory is freed
    return context != nullptr && context->references.fetch_sub(1, std::memory_order_acq_rel) == 1;
}

inline void tls_context_free(TlsContext* context) noexcept { delete context; }

}  // namespace tenure

/* Host names that a test sets, for one process: loaded before libc (LD_PRELOAD).

   The file that OWN_HOSTS_FILE names has an address and a name on each line. Each lookup reads it anew and keeps
   nothing, so any number of threads may look up names. Debian's libnss-wrapper crashes or hangs if they do.
   No name server is ever asked. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

typedef int (*Lookup)(const char *, const char *, const struct addrinfo *, struct addrinfo **);

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    Lookup of_libc = (Lookup)dlsym(RTLD_NEXT, "getaddrinfo");
    struct addrinfo numeric = hints ? *hints : (struct addrinfo){0};
    if (!name || numeric.ai_flags & AI_NUMERICHOST || strcmp(name, "localhost") == 0)
        return of_libc(name, service, hints, found);
    numeric.ai_flags |= AI_NUMERICHOST;
    int code = of_libc(name, service, &numeric, found);
    const char *path = getenv("OWN_HOSTS_FILE");
    FILE *hosts = code == EAI_NONAME && path ? fopen(path, "re") : NULL;
    if (!hosts) return code;

    char address[64], known[256];
    struct addrinfo **end = found;
    while (fscanf(hosts, "%63s %255s", address, known) == 2) {
        if (strcmp(known, name) != 0 || of_libc(address, service, &numeric, end) != 0) continue;
        while (*end) end = &(*end)->ai_next;
        code = 0;
    }
    fclose(hosts);
    return code;
}

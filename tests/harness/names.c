/* An LD_PRELOAD library that lets a test define host names.

   Each line of $OWN_HOSTS_FILE has an address and a name. Every lookup rereads the file and keeps no state, so
   concurrent lookups are safe. (They make Debian's libnss-wrapper crash or hang.)
   DNS is never queried. */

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

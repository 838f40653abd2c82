// Resolves names from files, for LD_PRELOAD. No query leaves the process.
//
// The file $FAKE_DNS/NAME contains "ADDRESS MILLISECONDS": the answer and its delay. A name without a file is unknown.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **result) {
  __typeof__(&getaddrinfo) real = dlsym(RTLD_NEXT, "getaddrinfo");
  struct addrinfo numeric = hints ? *hints : (struct addrinfo){0};
  numeric.ai_flags |= AI_NUMERICHOST;
  if (name == NULL) return real(name, service, &numeric, result);

  char path[4096], address[64];
  long delay = 0;
  snprintf(path, sizeof path, "%s/%s", getenv("FAKE_DNS"), name);
  FILE *file = fopen(path, "r");
  if (file == NULL) return real(name, service, &numeric, result);
  int fields = fscanf(file, "%63s %ld", address, &delay);
  fclose(file);
  if (fields != 2) return EAI_AGAIN;
  struct timespec remaining = {delay / 1000, delay % 1000 * 1000000};
  while (nanosleep(&remaining, &remaining) != 0) continue;
  return real(address, service, &numeric, result);
}

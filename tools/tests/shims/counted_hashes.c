// Adds the bytes that libcrypto's SHA-256 gets to a counter: the first eight bytes of the file in HASHED_BYTES.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

static _Atomic uint64_t *counter;
static int (*update)(void *, const void *, size_t);

__attribute__((constructor)) static void start(void) {
  int file = open(getenv("HASHED_BYTES"), O_RDWR);
  counter = mmap(NULL, sizeof *counter, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
  if (counter == MAP_FAILED) abort();
  close(file);
  update = dlsym(RTLD_NEXT, "SHA256_Update");
}

int SHA256_Update(void *context, const void *bytes, size_t count) {
  *counter += count;
  return update(context, bytes, count);
}

// LD_PRELOAD: a read of a file named "z-held" waits for a shared lock on the file HELD_GATE. It first creates HELD_REACHED.
// If the gate then holds a number, the read fails with that errno.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

static int is_held(int descriptor) {
  char link[64], path[4096] = {0};
  snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
  if (readlink(link, path, sizeof path - 1) < 0) return 0;
  const char *name = strrchr(path, '/');
  return name && strcmp(name, "/z-held") == 0;
}

static int pass_gate(void) {
  char number[16] = {0};
  close(open(getenv("HELD_REACHED"), O_WRONLY | O_CREAT, 0600));
  int gate = open(getenv("HELD_GATE"), O_RDONLY);
  while (flock(gate, LOCK_SH) != 0 && errno == EINTR) continue;
  if (read(gate, number, sizeof number - 1) < 0) abort();
  close(gate);
  return atoi(number);
}

ssize_t pread(int descriptor, void *buffer, size_t count, off_t offset) {
  ssize_t (*real)(int, void *, size_t, off_t) = dlsym(RTLD_NEXT, "pread");
  int failure = is_held(descriptor) ? pass_gate() : 0;
  if (failure == 0) return real(descriptor, buffer, count, offset);
  errno = failure;
  return -1;
}

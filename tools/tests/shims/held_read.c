// LD_PRELOAD: a read of a file named "z-held" waits for a shared lock on the file HELD_GATE. It first creates HELD_REACHED.
// If the gate then holds a number, the read fails with that errno.
// Each read of a file named "large-*" appends the name and the result to HELD_READS.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

static const char *name_of(int descriptor, char path[static PATH_MAX]) {
  char link[64];
  snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
  if (readlink(link, path, PATH_MAX - 1) < 0) return "";
  const char *name = strrchr(path, '/');
  return name ? name + 1 : "";
}

static void record(const char *name, ssize_t result) {
  int reads = open(getenv("HELD_READS"), O_WRONLY | O_CREAT | O_APPEND, 0600);
  dprintf(reads, "%s %zd\n", name, result);
  close(reads);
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
  char path[PATH_MAX] = {0};
  const char *name = name_of(descriptor, path);
  int failure = strcmp(name, "z-held") == 0 ? pass_gate() : 0;
  if (failure != 0) {
    errno = failure;
    return -1;
  }
  ssize_t result = real(descriptor, buffer, count, offset);
  if (result >= 0 && strncmp(name, "large-", 6) == 0) record(name, result);
  return result;
}

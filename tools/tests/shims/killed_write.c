// LD_PRELOAD: the process gets the signal KILLED_SIGNAL once it has written KILLED_AFTER bytes with pwritev, which only a pull's
// assembly of files uses. That thread then pauses for a second, so that a handler finds the file incomplete.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/uio.h>
#include <unistd.h>

static long written;

ssize_t pwritev(int descriptor, const struct iovec *parts, int count, off_t offset) {
  ssize_t (*real)(int, const struct iovec *, int, off_t) = dlsym(RTLD_NEXT, "pwritev");
  ssize_t result = real(descriptor, parts, count, offset);
  long limit = atol(getenv("KILLED_AFTER"));
  long before = __atomic_fetch_add(&written, result > 0 ? result : 0, __ATOMIC_RELAXED);
  if (before < limit && before + result >= limit) {
    kill(getpid(), atoi(getenv("KILLED_SIGNAL")));
    sleep(1);
  }
  return result;
}

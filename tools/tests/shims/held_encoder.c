// LD_PRELOAD: once a thread that encodes a patch has read HELD_AFTER bytes, it waits while the file HELD_GATE exists.
// It then creates the directory HELD_MARK, if that variable is set.
#define _GNU_SOURCE
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static __thread long read_bytes;

ssize_t pread(int descriptor, void *buffer, size_t count, off_t offset) {
  char thread[16] = "";
  prctl(PR_GET_NAME, thread);
  if (strcmp(thread, "sd-encoder") == 0 && (read_bytes += count) > atol(getenv("HELD_AFTER"))) {
    while (access(getenv("HELD_GATE"), F_OK) == 0) {
      if (getenv("HELD_MARK")) mkdir(getenv("HELD_MARK"), 0700);
      usleep(10000);
    }
  }
  return syscall(SYS_pread64, descriptor, buffer, count, offset);
}

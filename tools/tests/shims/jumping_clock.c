// For LD_PRELOAD: the time of day is one day ahead while the file CLOCK_JUMPED exists.
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
  const char *path = getenv("CLOCK_JUMPED");
  int has_jumped = clock == CLOCK_REALTIME && path && access(path, F_OK) == 0;
  int result = (int)syscall(SYS_clock_gettime, clock, time);
  if (has_jumped) time->tv_sec += 86400;
  return result;
}

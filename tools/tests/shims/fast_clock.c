// LD_PRELOAD: gettimeofday is ahead by as many seconds as the file CLOCK_AHEAD has bytes.
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <time.h>

int gettimeofday(struct timeval *restrict time, void *restrict zone) {
  (void)zone;
  struct timespec now;
  struct stat file;
  const char *path = getenv("CLOCK_AHEAD");
  clock_gettime(CLOCK_REALTIME, &now);
  time->tv_sec = now.tv_sec + (path && stat(path, &file) == 0 ? file.st_size : 0);
  time->tv_usec = now.tv_nsec / 1000;
  return 0;
}

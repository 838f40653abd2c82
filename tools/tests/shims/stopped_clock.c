// For LD_PRELOAD: the time of day stays at STOPPED_CLOCK, in Unix seconds. Other clocks run.
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
  const char *seconds = getenv("STOPPED_CLOCK");
  if (clock != CLOCK_REALTIME || !seconds) return (int)syscall(SYS_clock_gettime, clock, time);
  *time = (struct timespec){.tv_sec = atoll(seconds)};
  return 0;
}

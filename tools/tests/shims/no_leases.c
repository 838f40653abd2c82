// For LD_PRELOAD: every request for a lease fails, as under gVisor.
#define _GNU_SOURCE
#include <errno.h>
#include <stdarg.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { set_lease = 1024 };

int fcntl(int descriptor, int command, ...) {
  va_list list;
  va_start(list, command);
  long argument = va_arg(list, long);
  va_end(list);
  if (command != set_lease) return (int)syscall(SYS_fcntl, descriptor, command, argument);
  errno = EINVAL;
  return -1;
}

int fcntl64(int descriptor, int command, ...) __attribute__((alias("fcntl")));

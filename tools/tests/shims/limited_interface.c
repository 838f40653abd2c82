// LD_PRELOAD: a kernel that refuses a queue length above MAX_QUEUE, or an MTU above MAX_MTU, with ERANGE.
#define _GNU_SOURCE
#include <errno.h>
#include <net/if.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/syscall.h>
#include <unistd.h>

static int exceeds(int value, const char *variable) {
  const char *limit = getenv(variable);
  return limit && value > atoi(limit);
}

int ioctl(int fd, unsigned long call, ...) {
  va_list arguments;
  va_start(arguments, call);
  struct ifreq *request = va_arg(arguments, struct ifreq *);
  va_end(arguments);
  if ((call == SIOCSIFTXQLEN && exceeds(request->ifr_qlen, "MAX_QUEUE")) ||
      (call == SIOCSIFMTU && exceeds(request->ifr_mtu, "MAX_MTU"))) {
    errno = ERANGE;
    return -1;
  }
  return (int)syscall(SYS_ioctl, fd, call, request);
}

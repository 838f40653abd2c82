// Answers TCP_INFO as gVisor does: with the full length, and with nothing but the round-trip time.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <string.h>

int getsockopt(int fd, int level, int name, void *restrict value, socklen_t *restrict length) {
  int (*real)(int, int, int, void *, socklen_t *) = dlsym(RTLD_NEXT, "getsockopt");
  int result = real(fd, level, name, value, length);
  if (result == 0 && level == IPPROTO_TCP && name == TCP_INFO && *length >= sizeof(struct tcp_info)) {
    struct tcp_info *info = value;
    unsigned rtt = info->tcpi_rtt;
    memset(value, 0, *length);
    info->tcpi_rtt = rtt;
  }
  return result;
}

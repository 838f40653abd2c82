// For LD_PRELOAD: the host seems to have 384 processors.
#define _GNU_SOURCE
#include <pthread.h>
#include <sched.h>
#include <unistd.h>

enum { processors = 384 };

int sched_getaffinity(pid_t process, size_t size, cpu_set_t *set) {
  (void)process;
  CPU_ZERO_S(size, set);
  for (int number = 0; number < processors; number++) CPU_SET_S(number, size, set);
  return 0;
}

int pthread_getaffinity_np(pthread_t thread, size_t size, cpu_set_t *set) {
  (void)thread;
  return sched_getaffinity(0, size, set);
}

long __sysconf(int name);

long sysconf(int name) {
  return name == _SC_NPROCESSORS_ONLN || name == _SC_NPROCESSORS_CONF ? processors : __sysconf(name);
}

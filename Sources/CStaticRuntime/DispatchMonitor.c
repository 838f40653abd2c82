// Once a second, libdispatch reads /proc/TID/stat of the workers of each queue that has a backlog, and crashes if it cannot.
// Without /proc, or with that of another PID namespace, workers therefore do not register with that monitor. It only adds
// threads when all workers block, and StreamDiff blocks on threads of its own. The linker gets --wrap for both functions.

#include <stdbool.h>
#include <stdlib.h>
#include <unistd.h>

void __real__dispatch_workq_worker_register(void *queue);
void __real__dispatch_workq_worker_unregister(void *queue);

static _Thread_local bool is_registered;

void __wrap__dispatch_workq_worker_register(void *queue) {
  char self[16] = {0};
  is_registered = readlink("/proc/self", self, sizeof self - 1) > 0 && atoi(self) == getpid();
  if (is_registered) __real__dispatch_workq_worker_register(queue);
}

void __wrap__dispatch_workq_worker_unregister(void *queue) {
  if (is_registered) __real__dispatch_workq_worker_unregister(queue);
}

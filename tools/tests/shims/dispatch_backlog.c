// Blocks more tasks than libdispatch has workers, so this program ends only after the monitor has run and added a worker.

#define _GNU_SOURCE
#include <pthread.h>
#include <sched.h>
#include <stdio.h>

void *dispatch_get_global_queue(long priority, unsigned long flags);
void dispatch_async_f(void *queue, void *context, void (*work)(void *));

static void await_all(void *barrier) { pthread_barrier_wait(barrier); }

int main(void) {
  static pthread_barrier_t barrier;
  cpu_set_t cores;
  sched_getaffinity(0, sizeof cores, &cores);
  int tasks = CPU_COUNT(&cores) + 1;
  pthread_barrier_init(&barrier, NULL, tasks + 1);
  for (int task = 0; task < tasks; task++) dispatch_async_f(dispatch_get_global_queue(0, 0), &barrier, await_all);
  await_all(&barrier);
  puts("tasks done");
}

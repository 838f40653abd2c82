// Ends the program with code 1 and a message when `ulimit -d` or `ulimit -v` leaves it no memory.
//
// No caller can handle that failure. The runtimes of Swift and C++ abort if an allocation fails, SwiftNIO traps if a thread does
// not start, and libdispatch tries to start it for ever. Only the executable links this file, and it acts only under such a limit.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <unistd.h>

typedef int (*thread_creator)(pthread_t *, const pthread_attr_t *, void *(*)(void *), void *);

static const int fatal_signals[] = {SIGABRT, SIGBUS, SIGILL, SIGSEGV, SIGTRAP};
static struct sigaction former_actions[NSIG];
// Empty without a limit.
static char message[256];
// With less than this left, the limit counts as reached. It exceeds a thread's stack.
static size_t margin = 16 << 20;

static bool is_exhausted(void) {
  void *probe = mmap(NULL, margin, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
  if (probe == MAP_FAILED) return true;
  munmap(probe, margin);
  return false;
}

// The first thread that calls this prints the message.
static _Noreturn void give_up(void) {
  static atomic_flag is_ending = ATOMIC_FLAG_INIT;
  if (atomic_flag_test_and_set(&is_ending)) {
    for (;;) pause();
  }
  while (write(STDERR_FILENO, message, strlen(message)) < 0 && errno == EINTR) {}
  _exit(1);
}

// A large allocation may fail with more than the margin left, which only `errno` shows. Any other crash takes its usual course.
static void handle_fatal_signal(int number, siginfo_t *info, void *context) {
  (void)context;
  bool is_from_outside = info->si_code <= 0 && info->si_pid != getpid();
  if (!is_from_outside && (errno == ENOMEM || is_exhausted())) give_up();
  sigaction(number, &former_actions[number], NULL);
  raise(number);
}

// Takes the place of glibc's function for the whole process.
__attribute__((visibility("default"))) int pthread_create(pthread_t *thread, const pthread_attr_t *attributes, void *(*body)(void *),
                                                          void *argument) {
  static _Atomic(thread_creator) next;
  thread_creator create = next;
  if (!create) next = create = (thread_creator)dlsym(RTLD_NEXT, "pthread_create");
  int failure = create(thread, attributes, body, argument);
  if (failure == EAGAIN && message[0] && is_exhausted()) give_up();
  return failure;
}

static rlim_t soft_limit(int resource) {
  struct rlimit limit;
  return getrlimit(resource, &limit) == 0 ? limit.rlim_cur : RLIM_INFINITY;
}

// Runs before the other constructors of the program, which allocate too.
__attribute__((constructor(101))) static void watch_memory_limit(void) {
  rlim_t data = soft_limit(RLIMIT_DATA), space = soft_limit(RLIMIT_AS), stack = soft_limit(RLIMIT_STACK);
  if (data == RLIM_INFINITY && space == RLIM_INFINITY) return;
  const char *remedy = "`ulimit -d` and `ulimit -v`, or LimitDATA and LimitAS";
  if (space == RLIM_INFINITY) remedy = "`ulimit -d`, or LimitDATA";
  if (data == RLIM_INFINITY) remedy = "`ulimit -v`, or LimitAS";
  snprintf(message, sizeof message, "streamdiff: out of memory under the limit of %lu MiB: raise %s in a unit\n",
           (unsigned long)((data < space ? data : space) >> 20), remedy);
  if (stack != RLIM_INFINITY) margin += stack;

  // The main thread's own stack may be what cannot grow.
  static char signal_stack[64 << 10];
  sigaltstack(&(stack_t){.ss_sp = signal_stack, .ss_size = sizeof signal_stack}, NULL);
  struct sigaction action = {.sa_sigaction = handle_fatal_signal, .sa_flags = SA_SIGINFO | SA_ONSTACK};
  for (size_t index = 0; index < sizeof fatal_signals / sizeof *fatal_signals; index++) {
    sigaction(fatal_signals[index], &action, &former_actions[fatal_signals[index]]);
  }
}

// Appends to the file in WRITER_FILE when the process asks for the second time whether that file is open for writing.
// Until the first time, the wall clock stands at the file's last change, so the file is new however slowly the process runs.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static struct stat watched;
static int questions;

__attribute__((constructor)) static void start(void) {
  if (stat(getenv("WRITER_FILE"), &watched) != 0) abort();
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  if (clock != CLOCK_REALTIME || watched.st_ino == 0 || questions > 0) return syscall(SYS_clock_gettime, clock, time);
  *time = watched.st_ctim;
  return 0;
}

int fcntl(int descriptor, int command, ...) {
  va_list arguments;
  va_start(arguments, command);
  long argument = va_arg(arguments, long);
  va_end(arguments);
  struct stat status;
  if (command == F_SETSIG && fstat(descriptor, &status) == 0 && status.st_ino == watched.st_ino && ++questions == 2) {
    int file = open(getenv("WRITER_FILE"), O_WRONLY | O_APPEND);
    if (write(file, "more\n", 5) != 5) abort();
    close(file);
  }
  return syscall(SYS_fcntl, descriptor, command, argument);
}

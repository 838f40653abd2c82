// Holds the thread that asks for the second time whether the file in WATCHED_FILE is open for writing, for as long as the
// file in LOOK_GATE exists. The scan asks first, and then the look for writers.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static _Atomic int questions;

int fcntl(int descriptor, int command, ...) {
  va_list arguments;
  va_start(arguments, command);
  long argument = va_arg(arguments, long);
  va_end(arguments);
  struct stat status, watched;
  if (command == F_SETSIG && fstat(descriptor, &status) == 0 && stat(getenv("WATCHED_FILE"), &watched) == 0 &&
      status.st_ino == watched.st_ino && ++questions == 2) {
    while (access(getenv("LOOK_GATE"), F_OK) == 0) usleep(100000);
  }
  return syscall(SYS_fcntl, descriptor, command, argument);
}

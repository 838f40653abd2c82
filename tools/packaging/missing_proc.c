// A shared libdispatch has the crash that DispatchMonitor.c describes, but the linker cannot wrap its internal functions.
// Its monitor tolerates a failed read, so this `open` gives it an invalid descriptor in place of an error.
// This file is part of the library that isolation.c describes, if the bundle has a shared Swift runtime.

#define _GNU_SOURCE
#undef _FORTIFY_SOURCE
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <stdarg.h>
#include <stdbool.h>

int open(const char *path, int flags, ...) {
  va_list rest;
  va_start(rest, flags);
  bool has_mode = (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE;
  int descriptor = openat(AT_FDCWD, path, flags, has_mode ? va_arg(rest, mode_t) : 0);
  va_end(rest);
  if (descriptor >= 0 || flags != (O_RDONLY | O_NONBLOCK)) return descriptor;
  return fnmatch("/proc/[0-9]*/stat", path, FNM_PATHNAME) == 0 ? INT_MAX : descriptor;
}

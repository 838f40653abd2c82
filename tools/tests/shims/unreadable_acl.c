// For LD_PRELOAD: reading the ACL of a directory fails with an I/O error.
#define _GNU_SOURCE
#include <errno.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t fgetxattr(int descriptor, const char *name, void *value, size_t size) {
  struct stat status;
  if (fstat(descriptor, &status) != 0 || !S_ISDIR(status.st_mode)) return syscall(SYS_fgetxattr, descriptor, name, value, size);
  errno = EIO;
  return -1;
}

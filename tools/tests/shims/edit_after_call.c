// LD_PRELOAD: edits a file without a change of its size or mtime, soon after a pull has linked or unlinked it.
//
//   EDIT_ORDER   a symbolic link that holds "linkat PATH" or "unlinkat PATH". The edit follows that call for a file with
//                the name of PATH, and comes just before the thread's next such call. The link is then removed.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

// Longer than two ticks of the kernel's clock for files.
enum { PAUSE_MICROSECONDS = 30000 };

static __thread char due[PATH_MAX];

static void edit_if_due(void) {
  if (!due[0]) return;
  usleep(PAUSE_MICROSECONDS);
  struct stat before;
  int file = open(due, O_WRONLY);
  if (fstat(file, &before) != 0 || write(file, "x", 1) != 1) abort();
  if (futimens(file, (struct timespec[]){before.st_atim, before.st_mtim}) != 0) abort();
  close(file);
  due[0] = 0;
  unlink(getenv("EDIT_ORDER"));
}

static void note(const char *call, const char *name) {
  char order[PATH_MAX] = {0};
  if (readlink(getenv("EDIT_ORDER"), order, sizeof order - 1) < 0) return;
  if (strncmp(order, call, strlen(call)) != 0 || strcmp(strrchr(order, '/') + 1, name) != 0) return;
  strcpy(due, strchr(order, ' ') + 1);
}

int linkat(int from, const char *old, int to, const char *new, int flags) {
  edit_if_due();
  int result = REAL(linkat)(from, old, to, new, flags);
  if (result == 0) note("linkat", new);
  return result;
}

int unlinkat(int directory, const char *name, int flags) {
  edit_if_due();
  int result = REAL(unlinkat)(directory, name, flags);
  if (result == 0) note("unlinkat", name);
  return result;
}

// A link may be the last one of its tree, which then gets its mode.
int fchmod(int file, mode_t mode) {
  edit_if_due();
  return REAL(fchmod)(file, mode);
}

// Holds a process after each rename, symbolic link and sync: loaded with LD_PRELOAD.
//
// It acts while the directory STEP_DIR exists. After each call it creates the link `step` there, which holds the call's name or the
// new name of a file, and waits until that link is gone. While the directory has a file `no-syncs`, syncs do nothing.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

static int has(const char *name) {
  char path[PATH_MAX];
  struct stat status;
  snprintf(path, sizeof path, "%s/%s", getenv("STEP_DIR"), name);
  return lstat(path, &status) == 0;
}

static int step(const char *text, int result) {
  int error = errno;
  char path[PATH_MAX];
  snprintf(path, sizeof path, "%s/step", getenv("STEP_DIR"));
  if (symlink(text, path) == 0 || errno == EEXIST) {
    while (has("step")) usleep(1000);
  }
  errno = error;
  return result;
}

int fsync(int file) { return has("no-syncs") ? 0 : step("fsync", REAL(fsync)(file)); }
int syncfs(int file) { return has("no-syncs") ? 0 : step("syncfs", REAL(syncfs)(file)); }
int renameat(int from, const char *old, int to, const char *new) { return step(new, REAL(renameat)(from, old, to, new)); }
int symlinkat(const char *target, int directory, const char *name) { return step(name, REAL(symlinkat)(target, directory, name)); }

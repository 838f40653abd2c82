// Makes the n-th matching call of a process fail, or take its time, from then on if told so: loaded with LD_PRELOAD.
//
//   BREAK_CALL     fdatasync, fsync, syncfs, write (and pwrite, pwritev), read (pread only), fallocate, rename or open
//   BREAK_PATH     a part of the file's path
//   BREAK_AFTER    matching calls that succeed first
//   BREAK_ERRNO    what the others fail with, as a number
//   BREAK_TIMES    how many fail; 0: all from then on
//   BREAK_DELAY    milliseconds: these do not fail, and take so long
//   BREAK_WHILE    a file: calls match only while it is there, and if it has a text, only on files that contain that
//   BREAK_HOLD     1: these do not fail, and wait until the file of BREAK_WHILE is gone
//   BREAK_LOG      a file that gets a line for each matching call: "ok CALL PATH", "failed CALL PATH" or "held CALL PATH"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/types.h>
#include <sys/uio.h>
#include <unistd.h>

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static long calls, failures;

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

static const char *setting(const char *name, const char *otherwise) {
  const char *value = getenv(name);
  return value ? value : otherwise;
}

// The content of a file, or NULL where it has none or cannot be read.
static char *content(const char *path, size_t *length) {
  int file = (int)syscall(SYS_openat, AT_FDCWD, path, O_RDONLY | O_CLOEXEC);
  struct stat status;
  void *bytes = MAP_FAILED;
  if (file >= 0 && fstat(file, &status) == 0 && status.st_size > 0) {
    *length = (size_t)status.st_size;
    bytes = mmap(NULL, *length, PROT_READ, MAP_SHARED, file, 0);
  }
  if (file >= 0) syscall(SYS_close, file);
  return bytes == MAP_FAILED ? NULL : bytes;
}

static int contains_text_of(const char *marker, const char *path) {
  size_t text_length = 0, length = 0;
  char *text = content(marker, &text_length), *bytes = text ? content(path, &length) : NULL;
  int result = text == NULL || (bytes != NULL && memmem(bytes, length, text, text_length) != NULL);
  if (bytes != NULL) munmap(bytes, length);
  if (text != NULL) munmap(text, text_length);
  return result;
}

// Whether this call is to fail; then errno is set.
static int breaks(const char *call, const char *path) {
  if (strcmp(call, setting("BREAK_CALL", "")) != 0) return 0;
  if (path == NULL || strstr(path, setting("BREAK_PATH", "")) == NULL) return 0;
  const char *marker = getenv("BREAK_WHILE");
  if (marker != NULL && (access(marker, F_OK) != 0 || !contains_text_of(marker, path))) return 0;
  pthread_mutex_lock(&mutex);
  long times = atol(setting("BREAK_TIMES", "0"));
  int fails = calls++ >= atol(setting("BREAK_AFTER", "0")) && (times == 0 || failures < times);
  failures += fails;
  int holds = fails && marker != NULL && atoi(setting("BREAK_HOLD", "0"));
  const char *log = getenv("BREAK_LOG");
  if (log != NULL) {
    char line[4200];
    int length = snprintf(line, sizeof line, "%s %s %s\n", holds ? "held" : fails ? "failed" : "ok", call, path);
    int file = (int)syscall(SYS_openat, AT_FDCWD, log, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0666);
    if (file >= 0) {
      syscall(SYS_write, file, line, (size_t)length);
      syscall(SYS_close, file);
    }
  }
  pthread_mutex_unlock(&mutex);
  if (holds) {
    while (access(marker, F_OK) == 0) usleep(1000);
    return 0;
  }
  long delay = atol(setting("BREAK_DELAY", "0"));
  if (fails && delay > 0) {
    usleep((useconds_t)delay * 1000);
    return 0;
  }
  if (fails) errno = atoi(setting("BREAK_ERRNO", "5"));
  return fails;
}

static int breaks_file(const char *call, int file) {
  char link[64], path[4096];
  snprintf(link, sizeof link, "/proc/self/fd/%d", file);
  ssize_t length = readlink(link, path, sizeof path - 1);
  if (length < 0) return 0;
  path[length] = 0;
  return breaks(call, path);
}

int fdatasync(int file) { return breaks_file("fdatasync", file) ? -1 : REAL(fdatasync)(file); }
int fsync(int file) { return breaks_file("fsync", file) ? -1 : REAL(fsync)(file); }
int syncfs(int file) { return breaks_file("syncfs", file) ? -1 : REAL(syncfs)(file); }

ssize_t write(int file, const void *bytes, size_t count) {
  return breaks_file("write", file) ? -1 : REAL(write)(file, bytes, count);
}
ssize_t pwrite(int file, const void *bytes, size_t count, off_t offset) {
  return breaks_file("write", file) ? -1 : REAL(pwrite)(file, bytes, count, offset);
}
ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t offset) {
  return breaks_file("write", file) ? -1 : REAL(pwrite64)(file, bytes, count, offset);
}
ssize_t pwritev(int file, const struct iovec *parts, int count, off_t offset) {
  return breaks_file("write", file) ? -1 : REAL(pwritev)(file, parts, count, offset);
}

ssize_t pread(int file, void *bytes, size_t count, off_t offset) {
  return breaks_file("read", file) ? -1 : REAL(pread)(file, bytes, count, offset);
}
ssize_t pread64(int file, void *bytes, size_t count, off64_t offset) {
  return breaks_file("read", file) ? -1 : REAL(pread64)(file, bytes, count, offset);
}

int posix_fallocate(int file, off_t offset, off_t length) {
  return breaks_file("fallocate", file) ? errno : REAL(posix_fallocate)(file, offset, length);
}
int posix_fallocate64(int file, off64_t offset, off64_t length) {
  return breaks_file("fallocate", file) ? errno : REAL(posix_fallocate64)(file, offset, length);
}
int fallocate(int file, int mode, off_t offset, off_t length) {
  return breaks_file("fallocate", file) ? -1 : REAL(fallocate)(file, mode, offset, length);
}

int rename(const char *old, const char *new) { return breaks("rename", new) ? -1 : REAL(rename)(old, new); }

static int mode_of(int flags, va_list rest) { return flags & (O_CREAT | O_TMPFILE) ? va_arg(rest, int) : 0; }

int open(const char *path, int flags, ...) {
  va_list rest;
  va_start(rest, flags);
  int mode = mode_of(flags, rest);
  va_end(rest);
  return breaks("open", path) ? -1 : REAL(open)(path, flags, mode);
}
int open64(const char *path, int flags, ...) {
  va_list rest;
  va_start(rest, flags);
  int mode = mode_of(flags, rest);
  va_end(rest);
  return breaks("open", path) ? -1 : REAL(open64)(path, flags, mode);
}

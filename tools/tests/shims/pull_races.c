// LD_PRELOAD: changes a file at the worst moment of a pull, or makes copy_file_range misbehave.
//
//   RACE       rename   edits the file "large" right after it gets that name, and restores its mtime
//              edit     edits the source of the first copy_file_range just before the copy
//              rot      damages the result of the first copy_file_range
//              short    copies at most 5000 bytes in a call
//              refuse   fails with EXDEV; refuse-late does so from the second call on
//   RACE_LOG   gets a line for each copy_file_range, for each edit, and for each MiB that is fingerprinted
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

static int is_race(const char *name) { return getenv("RACE") && strcmp(getenv("RACE"), name) == 0; }

static void note(const char *event) {
  int log = open(getenv("RACE_LOG"), O_WRONLY | O_APPEND | O_CREAT, 0600);
  dprintf(log, "%s\n", event);
  close(log);
}

// Adds the polynomial of CRC32C to five bytes, as the edit of a record with its own CRC32C does. No CRC32C shows that.
static void edit(int directory, const char *name, off_t offset, int restores_mtime) {
  static const unsigned char polynomial[] = {0xf1, 0x76, 0xec, 0x05, 0x01};
  unsigned char bytes[sizeof polynomial];
  struct stat before;
  int file = openat(directory, name, O_RDWR);
  if (fstat(file, &before) != 0 || pread(file, bytes, sizeof bytes, offset) != sizeof bytes) abort();
  for (size_t index = 0; index < sizeof bytes; index++) bytes[index] ^= polynomial[index];
  if (pwrite(file, bytes, sizeof bytes, offset) != sizeof bytes) abort();
  if (restores_mtime && futimens(file, (struct timespec[]){before.st_atim, before.st_mtim}) != 0) abort();
  close(file);
  note("edit");
}

static void edit_open_file(int file, off_t offset) {
  char path[32];
  snprintf(path, sizeof path, "/proc/self/fd/%d", file);
  edit(AT_FDCWD, path, offset, 0);
}

static int renamed(int result, int directory, const char *name) {
  if (result == 0 && is_race("rename") && strcmp(name, "large") == 0) edit(directory, name, 100, 1);
  return result;
}

int renameat(int from, const char *old, int to, const char *new) {
  return renamed(REAL(renameat)(from, old, to, new), to, new);
}

int renameat2(int from, const char *old, int to, const char *new, unsigned flags) {
  return renamed(REAL(renameat2)(from, old, to, new, flags), to, new);
}

ssize_t copy_file_range(int from, off64_t *source, int to, off64_t *target, size_t count, unsigned flags) {
  static atomic_int calls;
  int is_first = calls++ == 0;
  off64_t start = *target;
  note("copy");
  if (is_race("refuse") || (is_race("refuse-late") && !is_first)) {
    errno = EXDEV;
    return -1;
  }
  if (is_race("edit") && is_first) edit_open_file(from, *source);
  if ((is_race("short") || is_race("refuse-late")) && count > 5000) count = 5000;
  ssize_t result = REAL(copy_file_range)(from, source, to, target, count, flags);
  if (is_race("rot") && is_first) edit_open_file(to, start);
  return result;
}

uint64_t crc64_jones_norm(uint64_t seed, const unsigned char *bytes, uint64_t count) {
  static atomic_ulong total;
  unsigned long before = atomic_fetch_add(&total, count);
  if (before >> 20 != (before + count) >> 20) note("fingerprint");
  return REAL(crc64_jones_norm)(seed, bytes, count);
}

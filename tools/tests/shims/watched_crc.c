// For LD_PRELOAD: writes a line to standard error when ISA-L's CRC32C gets the record of a manifest that names the
// comparator. In a new data directory, only RocksDB checksums that record.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdio.h>
#include <string.h>

unsigned crc32_iscsi(unsigned char *bytes, int count, unsigned crc) {
  static const char name[] = "leveldb.BytewiseComparator";
  if (memmem(bytes, count, name, sizeof name - 1)) fputs("ISA-L has checksummed a manifest\n", stderr);
  return ((__typeof__(&crc32_iscsi))dlsym(RTLD_NEXT, "crc32_iscsi"))(bytes, count, crc);
}

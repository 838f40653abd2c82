#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

/// A secondary instance of another program's database, on a file system that refuses changes. RocksDB's C API cannot set one.
/// Functions that return a string return NULL or an error message, which the caller frees.
struct streamdiff_secondary;

char *streamdiff_secondary_open(const char *path, const char *family, struct streamdiff_secondary **result);
void streamdiff_secondary_close(struct streamdiff_secondary *secondary);
char *streamdiff_secondary_catch_up(struct streamdiff_secondary *secondary);

uint64_t streamdiff_secondary_sequence(const struct streamdiff_secondary *secondary);
uint32_t streamdiff_secondary_family_id(const struct streamdiff_secondary *secondary);
/// These two strings belong to the instance. The names are separated by commas.
const char *streamdiff_secondary_other_families(const struct streamdiff_secondary *secondary);
const char *streamdiff_secondary_wal_directory(const struct streamdiff_secondary *secondary);

/// Calls `visit` for the entries from `lower` on and below `upper` until it returns false. An empty `upper` is no bound.
char *streamdiff_secondary_scan(const struct streamdiff_secondary *secondary, const void *lower, size_t lower_size,
                                const void *upper, size_t upper_size, void *context,
                                bool (*visit)(void *context, const void *key, size_t key_size, const void *value,
                                              size_t value_size));

#ifdef __cplusplus
}
#endif

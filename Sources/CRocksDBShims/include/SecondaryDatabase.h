#pragma once

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

/// A read-only or secondary instance of another program's database, on a file system that refuses changes.
/// RocksDB's C API cannot set one. Functions that return a string return NULL or an error message, which the caller frees.
struct streamdiff_secondary;

/// With `follows`, opens a secondary instance. That can catch up, but it leaves out tables that it cannot read and reports no error.
char *streamdiff_secondary_open(const char *path, const char *family, bool follows, struct streamdiff_secondary **result);
void streamdiff_secondary_close(struct streamdiff_secondary *secondary);
char *streamdiff_secondary_catch_up(struct streamdiff_secondary *secondary);

uint64_t streamdiff_secondary_sequence(const struct streamdiff_secondary *secondary);
uint32_t streamdiff_secondary_family_id(const struct streamdiff_secondary *secondary);
/// Whether the database may be opened with `follows`.
bool streamdiff_secondary_can_follow(const struct streamdiff_secondary *secondary);
/// These strings belong to the instance. The names are separated by commas.
const char *streamdiff_secondary_other_families(const struct streamdiff_secondary *secondary);
const char *streamdiff_secondary_wal_directory(const struct streamdiff_secondary *secondary);
/// The names of the column family's table files at the time of the open, joined.
const char *streamdiff_secondary_tables(const struct streamdiff_secondary *secondary);
/// The paths of the WAL files that the instance has read, oldest first; NULL after the last.
const char *streamdiff_secondary_replayed_log(const struct streamdiff_secondary *secondary, size_t index);

/// Calls `visit` for the entries from `lower` on and below `upper` until it returns false. An empty `upper` is no bound.
char *streamdiff_secondary_scan(const struct streamdiff_secondary *secondary, const void *lower, size_t lower_size,
                                const void *upper, size_t upper_size, void *context,
                                bool (*visit)(void *context, const void *key, size_t key_size, const void *value,
                                              size_t value_size));

#ifdef __cplusplus
}
#endif

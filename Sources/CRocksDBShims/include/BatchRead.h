#pragma once

#include <stddef.h>

#ifdef __cplusplus
extern "C" {
#endif

struct rocksdb_t;
struct rocksdb_options_t;
struct rocksdb_readoptions_t;
struct streamdiff_pinned_values;

/// Reads records of the default column family with one MultiGet, and adds nothing to the cache. The C API of version 7.8
/// can do that only with a handle of the column family, which it does not offer.
/// `keys` holds the keys one after another, in any order; they may repeat. If any read fails, sets `error` and returns NULL.
struct streamdiff_pinned_values *streamdiff_rocksdb_read_batch(struct rocksdb_t *database,
                                                               const struct rocksdb_readoptions_t *options, const char *keys,
                                                               const size_t *key_sizes, size_t count, char **error);

/// The value of the key at `index`, or NULL if it has no record. It is valid until the batch is destroyed.
const char *streamdiff_pinned_value(const struct streamdiff_pinned_values *batch, size_t index, size_t *size);

/// Must be called before the database closes.
void streamdiff_pinned_values_destroy(struct streamdiff_pinned_values *batch);

/// Makes the database read neighbouring values of a blob file with one call, and ask the kernel to read ahead where many
/// values of one file are read in a row. RocksDB reads each value alone, with the kernel's read-ahead switched off.
void streamdiff_rocksdb_read_blobs_ahead(struct rocksdb_options_t *options);

#ifdef __cplusplus
}
#endif

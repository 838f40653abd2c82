#pragma once

#include <stddef.h>
#include <stdint.h>

#include "BatchRead.h"
#include "SecondaryDatabase.h"

#ifdef __cplusplus
extern "C" {
#endif

struct rocksdb_t;
struct rocksdb_options_t;
struct rocksdb_compactoptions_t;

/// Keeps RocksDB from writing its LOG file. Version 7.8 built with assertions, as Debian builds it, aborts the process after a
/// failed write to that file, and its C API cannot create another logger. Calls still return their errors.
void streamdiff_rocksdb_discard_log(struct rocksdb_options_t *options);

/// Makes write buffers compare keys faster. Only for a database with the default comparator.
void streamdiff_rocksdb_use_bytewise_skip_list(struct rocksdb_options_t *options);

/// Whether RocksDB reports corruption when it opens this table file alone. Its C API has no table reader.
int streamdiff_rocksdb_table_is_corrupt(const char *path);

struct streamdiff_blob_file {
  uint64_t number;
  uint64_t bytes;
  uint64_t garbage_bytes;
};

/// Lists the live blob files, oldest first. Returns their number, and fills at most `capacity` elements.
size_t streamdiff_rocksdb_blob_files(struct rocksdb_t *database, struct streamdiff_blob_file *files, size_t capacity);

/// Makes a manual compaction move the live values out of the oldest `fraction` of the blob files.
void streamdiff_rocksdb_collect_blobs(struct rocksdb_compactoptions_t *options, double fraction);

#ifdef __cplusplus
}
#endif

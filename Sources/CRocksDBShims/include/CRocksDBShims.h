#pragma once

#ifdef __cplusplus
extern "C" {
#endif

struct rocksdb_options_t;

/// Keeps RocksDB from writing its LOG file. Version 7.8 built with assertions, as Debian builds it, aborts the process after a
/// failed write to that file, and its C API cannot create another logger. Calls still return their errors.
void streamdiff_rocksdb_discard_log(struct rocksdb_options_t *options);

/// Whether RocksDB reports corruption when it opens this table file alone. Its C API has no table reader.
int streamdiff_rocksdb_table_is_corrupt(const char *path);

#ifdef __cplusplus
}
#endif

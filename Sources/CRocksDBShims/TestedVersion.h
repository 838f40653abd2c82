#pragma once

#include <rocksdb/version.h>

// These shims replace an internal function of RocksDB and assume the layout of its C handles. Neither is a stable interface.
#if ROCKSDB_MAJOR != 7 || ROCKSDB_MINOR != 8
#warning "The shims are tested with RocksDB 7.8 only. Run: tools/test rocksdb_shims rocksdb_source blob_files batched_reads"
#endif

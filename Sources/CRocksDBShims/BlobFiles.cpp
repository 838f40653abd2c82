#include "CRocksDBShims.h"

#include <rocksdb/db.h>

#include "TestedVersion.h"

// Each handle of the C API begins with the C++ value that it wraps; see RocksDB's db/c.cc.

size_t streamdiff_rocksdb_blob_files(rocksdb_t *database, streamdiff_blob_file *files, size_t capacity) {
  rocksdb::ColumnFamilyMetaData family;
  (*reinterpret_cast<rocksdb::DB **>(database))->GetColumnFamilyMetaData(&family);
  for (size_t index = 0; index < capacity && index < family.blob_files.size(); index++) {
    const auto &file = family.blob_files[index];
    files[index] = {file.blob_file_number, file.blob_file_size, file.garbage_blob_bytes};
  }
  return family.blob_files.size();
}

void streamdiff_rocksdb_collect_blobs(rocksdb_compactoptions_t *options, double fraction) {
  auto &range = *reinterpret_cast<rocksdb::CompactRangeOptions *>(options);
  range.blob_garbage_collection_policy = rocksdb::BlobGarbageCollectionPolicy::kForce;
  range.blob_garbage_collection_age_cutoff = fraction;
}

#include "CRocksDBShims.h"

#include <rocksdb/sst_file_reader.h>

int streamdiff_rocksdb_table_is_corrupt(const char *path) {
  return rocksdb::SstFileReader(rocksdb::Options()).Open(path).IsCorruption();
}

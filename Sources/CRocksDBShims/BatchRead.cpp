#include "BatchRead.h"

#include <rocksdb/db.h>

#include <cstring>
#include <vector>

#include "TestedVersion.h"

// Each handle of the C API begins with the C++ value that it wraps; see RocksDB's db/c.cc.

struct streamdiff_pinned_values {
  std::vector<rocksdb::PinnableSlice> values;
  std::vector<rocksdb::Status> statuses;
};

streamdiff_pinned_values *streamdiff_rocksdb_read_batch(rocksdb_t *database, const rocksdb_readoptions_t *options,
                                                        const char *keys, const size_t *key_sizes, size_t count,
                                                        char **error) {
  auto &db = **reinterpret_cast<rocksdb::DB **>(database);
  auto uncached = *reinterpret_cast<const rocksdb::ReadOptions *>(options);
  uncached.fill_cache = false;
  std::vector<rocksdb::Slice> slices(count);
  for (size_t index = 0; index < count; keys += key_sizes[index++]) slices[index] = {keys, key_sizes[index]};

  auto batch = std::make_unique<streamdiff_pinned_values>();
  batch->values.resize(count);
  batch->statuses.resize(count);
  if (count == 0) return batch.release();
  db.MultiGet(uncached, db.DefaultColumnFamily(), count, slices.data(), batch->values.data(), batch->statuses.data());
  for (const auto &status : batch->statuses) {
    if (status.ok() || status.IsNotFound()) continue;
    *error = strdup(status.ToString().c_str());
    return nullptr;
  }
  return batch.release();
}

const char *streamdiff_pinned_value(const streamdiff_pinned_values *batch, size_t index, size_t *size) {
  *size = batch->values[index].size();
  return batch->statuses[index].ok() ? batch->values[index].data() : nullptr;
}

void streamdiff_pinned_values_destroy(streamdiff_pinned_values *batch) { delete batch; }

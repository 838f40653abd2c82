#include "BatchRead.h"

#include <rocksdb/db.h>

#include <algorithm>
#include <cstring>
#include <numeric>
#include <vector>

#include "TestedVersion.h"

// Each handle of the C API begins with the C++ value that it wraps; see RocksDB's db/c.cc.

struct streamdiff_pinned_values {
  // For each key, its position in the other vectors.
  std::vector<size_t> positions;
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

  // RocksDB 7.8 can return a wrong result for a key that occurs twice in a batch, so each is looked up once.
  std::vector<size_t> order(count);
  std::iota(order.begin(), order.end(), 0);
  std::sort(order.begin(), order.end(), [&](size_t left, size_t right) { return slices[left].compare(slices[right]) < 0; });
  auto batch = std::make_unique<streamdiff_pinned_values>();
  batch->positions.resize(count);
  std::vector<rocksdb::Slice> distinct;
  distinct.reserve(count);
  for (size_t index : order) {
    if (distinct.empty() || distinct.back() != slices[index]) distinct.push_back(slices[index]);
    batch->positions[index] = distinct.size() - 1;
  }

  batch->values.resize(distinct.size());
  batch->statuses.resize(distinct.size());
  if (count == 0) return batch.release();
  db.MultiGet(uncached, db.DefaultColumnFamily(), distinct.size(), distinct.data(), batch->values.data(),
              batch->statuses.data(), /*sorted_input=*/true);
  // After an error for one key, the values of the others are unreliable, even if their status is ok.
  for (const auto &status : batch->statuses) {
    if (status.ok() || status.IsNotFound()) continue;
    *error = strdup(status.ToString().c_str());
    return nullptr;
  }
  return batch.release();
}

const char *streamdiff_pinned_value(const streamdiff_pinned_values *batch, size_t index, size_t *size) {
  const size_t position = batch->positions[index];
  *size = batch->values[position].size();
  return batch->statuses[position].ok() ? batch->values[position].data() : nullptr;
}

void streamdiff_pinned_values_destroy(streamdiff_pinned_values *batch) { delete batch; }

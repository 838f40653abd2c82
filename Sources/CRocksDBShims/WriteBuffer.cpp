#include "CRocksDBShims.h"

#include <endian.h>
#include <rocksdb/memtablerep.h>
#include <rocksdb/options.h>
#include <rocksdb/perf_level.h>

#include <algorithm>
#include <cstring>

#include "TestedVersion.h"

// RocksDB counts every key comparison in thread-local statistics that we never use, and has no setting for its own threads.
// These replace the default in a shared and in a static RocksDB, as Checksum.cpp describes.
namespace rocksdb {
__attribute__((weak, visibility("default"))) thread_local PerfLevel perf_level = PerfLevel::kDisable;
}
extern "C" {
thread_local rocksdb::PerfLevel __wrap__ZN7rocksdb10perf_levelE = rocksdb::PerfLevel::kDisable;
}

namespace {

using rocksdb::Slice;

// The order of RocksDB's internal keys under its bytewise comparator: by ascending key, then by descending sequence number.
// RocksDB's own implementation makes two more indirect calls for each comparison.
class BytewiseOrder final : public rocksdb::MemTableRep::KeyComparator {
 public:
  // A key is preceded by its length as a varint.
  Slice decode_key(const char *bytes) const override {
    size_t length = 0;
    for (int shift = 0;; shift += 7) {
      const auto byte = static_cast<unsigned char>(*bytes++);
      length |= static_cast<size_t>(byte & 0x7f) << shift;
      if (byte < 0x80) return {bytes, length};
    }
  }

  int operator()(const char *left, const char *right) const override { return (*this)(left, decode_key(right)); }

  int operator()(const char *encoded, const Slice &right) const override {
    const Slice left = decode_key(encoded);
    if (const int order = compare(userKey(left), userKey(right))) return order;
    return (sequence(left) < sequence(right)) - (sequence(left) > sequence(right));
  }

 private:
  // An internal key ends with `type u8 | sequence number u56 LE`.
  static constexpr size_t trailerBytes = 8;

  static Slice userKey(const Slice &key) { return {key.data(), key.size() - trailerBytes}; }

  // Most keys differ within their first words, where a call of memcmp costs more than the comparison. memcmp would also load
  // 32 bytes at once, and so touch a cache line that the result does not need.
  static int compare(Slice left, Slice right) {
    for (int words = 0; words < 3 && std::min(left.size(), right.size()) >= sizeof(uint64_t); words++) {
      const uint64_t first = takeWord(left), second = takeWord(right);
      if (first != second) return first < second ? -1 : 1;
    }
    return left.compare(right);
  }

  static uint64_t takeWord(Slice &key) {
    uint64_t word;
    std::memcpy(&word, key.data(), sizeof word);
    key.remove_prefix(sizeof word);
    return be64toh(word);
  }

  static uint64_t sequence(const Slice &key) {
    uint64_t trailer;
    std::memcpy(&trailer, key.data() + key.size() - trailerBytes, trailerBytes);
    return le64toh(trailer) >> 8;
  }
};

class BytewiseSkipListFactory final : public rocksdb::SkipListFactory {
 public:
  using SkipListFactory::CreateMemTableRep;

  rocksdb::MemTableRep *CreateMemTableRep(const rocksdb::MemTableRep::KeyComparator &, rocksdb::Allocator *allocator,
                                          const rocksdb::SliceTransform *transform, rocksdb::Logger *logger) override {
    // Never destroyed, since RocksDB's threads may still use it while the process exits.
    static const auto *order = new BytewiseOrder;
    return SkipListFactory::CreateMemTableRep(*order, allocator, transform, logger);
  }
};

}  // namespace

void streamdiff_rocksdb_use_bytewise_skip_list(rocksdb_options_t *options) {
  reinterpret_cast<rocksdb::Options *>(options)->memtable_factory = std::make_shared<BytewiseSkipListFactory>();
}

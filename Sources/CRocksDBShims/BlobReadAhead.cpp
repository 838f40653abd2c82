#include "BatchRead.h"

#include <rocksdb/file_system.h>
#include <rocksdb/options.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <chrono>

#include "TestedVersion.h"

using namespace rocksdb;

namespace {
// A flush sorts the pieces of a file by digest. A reader in file order therefore wants most of a blob file soon, but in
// random order, and would wait for the disk once for each piece.
class BlobFile final : public FSRandomAccessFileOwnerWrapper {
 public:
  using FSRandomAccessFileOwnerWrapper::FSRandomAccessFileOwnerWrapper;

  IOStatus Read(uint64_t offset, size_t count, const IOOptions &options, Slice *result, char *scratch,
                IODebugContext *debug) const override {
    if (is_bulk_read(offset, count)) read_ahead(offset, count, options, debug);
    return target()->Read(offset, count, options, result, scratch, debug);
  }

  // RocksDB sorts the requests by offset, and gives them consecutive parts of one buffer.
  IOStatus MultiRead(FSReadRequest *requests, size_t count, const IOOptions &options, IODebugContext *debug) override {
    for (FSReadRequest *next = requests, *end = requests + count; next < end;) {
      FSReadRequest *first = next;
      size_t bytes = 0;
      while (next < end && next->offset == first->offset + bytes && next->scratch == first->scratch + bytes) {
        bytes += next++->len;
      }
      Slice rest;
      IOStatus status = Read(first->offset, bytes, options, &rest, first->scratch, debug);
      for (; first < next; first++) {
        first->status = status;
        first->result = Slice(rest.data(), std::min(first->len, rest.size()));
        rest.remove_prefix(first->result.size());
      }
    }
    return IOStatus::OK();
  }

 private:
  // An SSD transfers a region in about twice the time of one random read, which bounds the loss if no reader needs the rest.
  static constexpr uint64_t region_bytes = 256 << 10;
  // A reader whose values are spread over many files stays below this. Reading those files ahead could overflow the page cache.
  static constexpr unsigned streak_length = 8;
  // After this time a region may have left the page cache.
  static constexpr std::chrono::seconds period{10};

  // Whether this read continues the previous one, or its thread has read only this file lately.
  bool is_bulk_read(uint64_t offset, size_t count) const {
    static thread_local struct {
      const BlobFile *file;
      unsigned length;
    } streak;
    streak = {this, streak.file == this ? std::min(streak.length + 1, streak_length) : 1};
    return previous_end_.exchange(offset + count, std::memory_order_relaxed) == offset || streak.length == streak_length;
  }

  // Requests the regions of the read and the one after them, unless they were requested in this period.
  void read_ahead(uint64_t offset, size_t count, const IOOptions &options, IODebugContext *debug) const {
    const uint8_t now = 1 + std::chrono::steady_clock::now().time_since_epoch() / period % 255;
    for (uint64_t region = offset / region_bytes; region <= (offset + count) / region_bytes + 1; region++) {
      if (requested_[region % requested_.size()].exchange(now, std::memory_order_relaxed) == now) continue;
      // Only a hint: the read itself reports errors.
      target()->Prefetch(region * region_bytes, region_bytes, options, debug).PermitUncheckedError();
    }
  }

  mutable std::atomic<uint64_t> previous_end_{UINT64_MAX};
  // The period in which each region was last requested, or 0. Regions share a slot only in files over 128 MiB.
  mutable std::array<std::atomic<uint8_t>, 512> requested_{};
};

struct ReadAheadFileSystem final : FileSystemWrapper {
  using FileSystemWrapper::FileSystemWrapper;
  const char *Name() const override { return "ReadAheadFileSystem"; }

  IOStatus NewRandomAccessFile(const std::string &path, const FileOptions &options, std::unique_ptr<FSRandomAccessFile> *file,
                               IODebugContext *debug) override {
    IOStatus status = target()->NewRandomAccessFile(path, options, file, debug);
    if (status.ok() && Slice(path).ends_with(".blob")) *file = std::make_unique<BlobFile>(std::move(*file));
    return status;
  }
};
}  // namespace

void streamdiff_rocksdb_read_blobs_ahead(rocksdb_options_t *options) {
  // Never destroyed, like RocksDB's default environment.
  static Env *const environment = NewCompositeEnv(std::make_shared<ReadAheadFileSystem>(FileSystem::Default())).release();
  // The handle begins with the C++ value that it wraps; see RocksDB's db/c.cc.
  reinterpret_cast<Options *>(options)->env = environment;
}

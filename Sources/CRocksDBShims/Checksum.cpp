#include <isa-l/crc.h>

#include <algorithm>
#include <cstddef>
#include <cstdint>

#include "TestedVersion.h"

// Debian's RocksDB computes CRC32C without the processor's instruction, and it checksums every byte of a blob file. This
// function gives the same results. A static RocksDB calls it if the linker gets --wrap for rocksdb::crc32c::Extend.
extern "C" uint32_t __wrap__ZN7rocksdb6crc32c6ExtendEjPKcm(uint32_t crc, const char *data, size_t count) {
  constexpr size_t step = 1 << 30;  // ISA-L takes an int
  auto *bytes = reinterpret_cast<unsigned char *>(const_cast<char *>(data));
  for (size_t offset = 0; offset < count; offset += step) {
    crc = ~crc32_iscsi(bytes + offset, static_cast<int>(std::min(step, count - offset)), ~crc);
  }
  return crc;
}

// For a shared RocksDB, the dynamic linker prefers this definition. It is weak, so it does not collide with a static one.
namespace rocksdb {
namespace crc32c {
__attribute__((weak, visibility("default"))) uint32_t Extend(uint32_t crc, const char *data, size_t count) {
  return __wrap__ZN7rocksdb6crc32c6ExtendEjPKcm(crc, data, count);
}
}  // namespace crc32c
}  // namespace rocksdb

#include "CRocksDBShims.h"

#include <rocksdb/c.h>
#include <rocksdb/env.h>

// The C API accepts this handle but only declares it. The layout must match RocksDB's db/c.cc.
struct rocksdb_logger_t {
  std::shared_ptr<rocksdb::Logger> rep;
};

namespace {
struct DiscardingLogger final : rocksdb::Logger {
  DiscardingLogger() : Logger(rocksdb::HEADER_LEVEL) {}
  void Logv(const char *, va_list) override {}
  void Logv(rocksdb::InfoLogLevel, const char *, va_list) override {}
};
}  // namespace

void streamdiff_rocksdb_discard_log(rocksdb_options_t *options) {
  rocksdb_logger_t logger{std::make_shared<DiscardingLogger>()};
  rocksdb_options_set_info_log(options, &logger);
}

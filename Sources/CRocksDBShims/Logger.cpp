#include "CRocksDBShims.h"

#include <rocksdb/c.h>

#include "DiscardingLogger.h"
#include "TestedVersion.h"

// The C API accepts this handle but only declares it. The layout must match RocksDB's db/c.cc.
struct rocksdb_logger_t {
  std::shared_ptr<rocksdb::Logger> rep;
};

void streamdiff_rocksdb_discard_log(rocksdb_options_t *options) {
  rocksdb_logger_t logger{std::make_shared<DiscardingLogger>()};
  rocksdb_options_set_info_log(options, &logger);
}

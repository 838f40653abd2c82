#pragma once

#include <rocksdb/env.h>

struct DiscardingLogger final : rocksdb::Logger {
  DiscardingLogger() : Logger(rocksdb::HEADER_LEVEL) {}
  void Logv(const char *, va_list) override {}
  void Logv(rocksdb::InfoLogLevel, const char *, va_list) override {}
};

#include "SecondaryDatabase.h"

#include <rocksdb/convenience.h>
#include <rocksdb/db.h>
#include <rocksdb/file_system.h>
#include <rocksdb/utilities/options_util.h>

#include <cstring>

#include "DiscardingLogger.h"

using namespace rocksdb;

namespace {
// Even a secondary instance deletes files: opening one removes the primary's *.trash files.
struct UnwritableFileSystem final : FileSystemWrapper {
  using Path = const std::string &;
  using Writable = std::unique_ptr<FSWritableFile> *;
  static IOStatus refuse() { return IOStatus::NotSupported("the database is opened for reading only"); }

  UnwritableFileSystem() : FileSystemWrapper(FileSystem::Default()) {}
  const char *Name() const override { return "UnwritableFileSystem"; }
  IOStatus NewWritableFile(Path, const FileOptions &, Writable, IODebugContext *) override { return refuse(); }
  IOStatus ReopenWritableFile(Path, const FileOptions &, Writable, IODebugContext *) override { return refuse(); }
  IOStatus ReuseWritableFile(Path, Path, const FileOptions &, Writable, IODebugContext *) override { return refuse(); }
  IOStatus Truncate(Path, size_t, const IOOptions &, IODebugContext *) override { return refuse(); }
  IOStatus DeleteFile(Path, const IOOptions &, IODebugContext *) override { return refuse(); }
  IOStatus RenameFile(Path, Path, const IOOptions &, IODebugContext *) override { return refuse(); }
  IOStatus LinkFile(Path, Path, const IOOptions &, IODebugContext *) override { return refuse(); }
  IOStatus LockFile(Path, const IOOptions &, FileLock **, IODebugContext *) override { return refuse(); }
  IOStatus CreateDir(Path, const IOOptions &, IODebugContext *) override { return refuse(); }
  IOStatus CreateDirIfMissing(Path, const IOOptions &, IODebugContext *) override { return refuse(); }
  IOStatus DeleteDir(Path, const IOOptions &, IODebugContext *) override { return refuse(); }
};

char *message(const Status &status) { return status.ok() ? nullptr : strdup(status.ToString().c_str()); }

bool contains_numbered_file(Env &env, const std::string &path, const std::string &suffix) {
  std::vector<std::string> names;
  if (!env.GetChildren(path, &names).ok()) return false;
  for (const auto &name : names) {
    size_t digits = name.find_first_not_of("0123456789");
    if (digits > 0 && digits != std::string::npos && name.substr(digits) == suffix) return true;
  }
  return false;
}
}  // namespace

// Members are destroyed in reverse order, as RocksDB requires.
struct streamdiff_secondary {
  std::unique_ptr<Env> env = NewCompositeEnv(std::make_shared<UnwritableFileSystem>());
  std::unique_ptr<DB> db;
  // The last one is the column family that is read.
  std::vector<std::unique_ptr<ColumnFamilyHandle>> handles;
  std::string other_families;
  std::string wal_directory;
};

char *streamdiff_secondary_open(const char *path, const char *family, streamdiff_secondary **result) {
  auto secondary = std::make_unique<streamdiff_secondary>();
  ConfigOptions config;
  config.ignore_unknown_options = true;
  DBOptions stored;
  std::vector<ColumnFamilyDescriptor> stored_families;
  Status loaded = LoadLatestOptions(config, path, &stored, &stored_families);
  // A copied database may still name the WAL directory of its original.
  bool has_own_wal = contains_numbered_file(*secondary->env, path, ".log");
  if (!has_own_wal && !loaded.ok() && !loaded.IsNotFound()) return message(loaded);
  secondary->wal_directory = has_own_wal || stored.wal_dir.empty() ? path : stored.wal_dir;

  DBOptions options;
  options.env = secondary->env.get();
  options.info_log = std::make_shared<DiscardingLogger>();
  options.wal_dir = secondary->wal_directory;
  options.allow_2pc = stored.allow_2pc;
  options.max_open_files = -1;  // Open tables stay readable after the primary deletes them.
  options.max_file_opening_threads = 2;

  // The default comparator makes RocksDB refuse a database whose keys are in another order.
  std::vector<ColumnFamilyDescriptor> families(1);
  if (family != kDefaultColumnFamilyName) families.emplace_back(family, ColumnFamilyOptions());
  for (const auto &each : stored_families) {
    for (auto &opened : families) {
      if (opened.name == each.name) opened.options.merge_operator = each.options.merge_operator;
    }
    if (each.name != family) secondary->other_families += (secondary->other_families.empty() ? "" : ", ") + each.name;
  }

  DB *db = nullptr;
  std::vector<ColumnFamilyHandle *> handles;
  // A secondary of RocksDB 7.8 keeps a dangling reference to its id, and crashes when it reads a blob. A read-only
  // instance takes its place. That cannot catch up, so the caller opens it again after each change.
  bool has_blobs = contains_numbered_file(*secondary->env, path, ".blob");
  // The secondary's own path would only hold its LOG file.
  Status status = has_blobs ? DB::OpenForReadOnly(options, path, families, &handles, &db)
                            : DB::OpenAsSecondary(options, path, "", families, &handles, &db);
  if (!status.ok()) return message(status);
  secondary->db.reset(db);
  for (auto *handle : handles) secondary->handles.emplace_back(handle);
  uint64_t blobs = 0;
  if (!has_blobs && db->GetIntProperty(handles.back(), DB::Properties::kNumBlobFiles, &blobs) && blobs > 0) {
    return message(Status::TryAgain("the first blob file appeared while the database was opened"));
  }
  *result = secondary.release();
  return nullptr;
}

void streamdiff_secondary_close(streamdiff_secondary *secondary) { delete secondary; }

char *streamdiff_secondary_catch_up(streamdiff_secondary *secondary) {
  return message(secondary->db->TryCatchUpWithPrimary());
}

uint64_t streamdiff_secondary_sequence(const streamdiff_secondary *secondary) {
  return secondary->db->GetLatestSequenceNumber();
}

uint32_t streamdiff_secondary_family_id(const streamdiff_secondary *secondary) {
  return secondary->handles.back()->GetID();
}

const char *streamdiff_secondary_other_families(const streamdiff_secondary *secondary) {
  return secondary->other_families.c_str();
}

const char *streamdiff_secondary_wal_directory(const streamdiff_secondary *secondary) {
  return secondary->wal_directory.c_str();
}

char *streamdiff_secondary_scan(const streamdiff_secondary *secondary, const void *lower, size_t lower_size,
                                const void *upper, size_t upper_size, void *context,
                                bool (*visit)(void *, const void *, size_t, const void *, size_t)) {
  Slice bound(static_cast<const char *>(upper), upper_size);
  ReadOptions options;
  options.total_order_seek = true;
  if (upper_size > 0) options.iterate_upper_bound = &bound;
  std::unique_ptr<Iterator> entries(secondary->db->NewIterator(options, secondary->handles.back().get()));
  entries->Seek(lower_size > 0 ? Slice(static_cast<const char *>(lower), lower_size) : Slice());
  for (; entries->Valid(); entries->Next()) {
    Slice key = entries->key(), value = entries->value();
    if (!visit(context, key.data(), key.size(), value.data(), value.size())) break;
  }
  return message(entries->status());
}

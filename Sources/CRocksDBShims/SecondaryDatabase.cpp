#include "SecondaryDatabase.h"

#include <rocksdb/convenience.h>
#include <rocksdb/db.h>
#include <rocksdb/file_system.h>
#include <rocksdb/table.h>
#include <rocksdb/utilities/options_util.h>
#include <rocksdb/version.h>

#include <algorithm>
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

  // RocksDB reads the MANIFEST and the WAL files sequentially, on the calling thread.
  std::vector<std::string> replayed_logs;
  IOStatus NewSequentialFile(Path path, const FileOptions &options, std::unique_ptr<FSSequentialFile> *file,
                             IODebugContext *debug) override {
    if (Slice(path).ends_with(".log")) replayed_logs.push_back(path);
    return target()->NewSequentialFile(path, options, file, debug);
  }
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

// Takes over the options that decide how the files are read. The comparator stays the default one, which makes RocksDB
// refuse a database whose keys are in another order.
Status adopt(const ColumnFamilyDescriptor &stored, bool is_read, ColumnFamilyOptions &options) {
  options.merge_operator = stored.options.merge_operator;
  options.num_levels = std::max(options.num_levels, stored.options.num_levels);
  const auto &tables = stored.options.table_factory;
  if (!tables || tables->IsInstanceOf(TableFactory::kBlockBasedTableName())) return Status::OK();
  if (is_read) return Status::NotSupported("column family " + stored.name + " has the table type " + tables->Name());
  options.table_factory = tables;
  options.prefix_extractor = stored.options.prefix_extractor;
  return Status::OK();
}

// An open checks the table files, but not the blob files.
Status check_blob_files(Env &env, const std::string &path, const ColumnFamilyMetaData &family) {
  for (const auto &blob : family.blob_files) {
    uint64_t size = 0;
    Status status = env.GetFileSize(path + blob.blob_file_name, &size);
    if (status.IsPathNotFound()) return Status::Corruption("Blob file is missing", path + blob.blob_file_name);
    if (!status.ok()) return status;
    if (size != blob.blob_file_size) return Status::Corruption("Blob file size mismatch", path + blob.blob_file_name);
  }
  return Status::OK();
}
}  // namespace

// Members are destroyed in reverse order, as RocksDB requires.
struct streamdiff_secondary {
  std::shared_ptr<UnwritableFileSystem> files = std::make_shared<UnwritableFileSystem>();
  std::unique_ptr<Env> env = NewCompositeEnv(files);
  std::unique_ptr<DB> db;
  // The last one is the column family that is read.
  std::vector<std::unique_ptr<ColumnFamilyHandle>> handles;
  std::string other_families;
  std::string wal_directory;
  std::string tables;
  bool can_follow = false;
};

char *streamdiff_secondary_open(const char *path, const char *family, bool follows, streamdiff_secondary **result) {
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

  // A secondary of RocksDB 7.8 crashes when it reads a blob, and never returns from the old records in a recycled WAL.
  secondary->can_follow =
      loaded.ok() && stored.recycle_log_file_num == 0 && !contains_numbered_file(*secondary->env, path, ".blob");
  if (follows && !secondary->can_follow) return message(Status::TryAgain("the database cannot be followed"));

  DBOptions options;
  options.env = secondary->env.get();
  options.info_log = std::make_shared<DiscardingLogger>();
  options.wal_dir = secondary->wal_directory;
  options.allow_2pc = stored.allow_2pc;
  options.max_open_files = -1;  // Open tables stay readable after the primary deletes them.
  options.max_file_opening_threads = 2;
  // The default mode stops at a corrupt record, and returns the older state with status OK.
  options.wal_recovery_mode = WALRecoveryMode::kTolerateCorruptedTailRecords;
  // Without this, a read-only open aborts the process if the MANIFEST lists WAL files.
  options.track_and_verify_wals_in_manifest = true;

  std::vector<ColumnFamilyDescriptor> families(1);
  if (family != kDefaultColumnFamilyName) families.emplace_back(family, ColumnFamilyOptions());
  for (const auto &each : stored_families) {
    for (auto &opened : families) {
      Status adopted = opened.name == each.name ? adopt(each, each.name == family, opened.options) : Status::OK();
      if (!adopted.ok()) return message(adopted);
    }
    if (each.name != family) secondary->other_families += (secondary->other_families.empty() ? "" : ", ") + each.name;
  }

#if ROCKSDB_MAJOR >= 11
  std::unique_ptr<DB> db;
#else
  DB *db = nullptr;
#endif
  std::vector<ColumnFamilyHandle *> handles;
  // The secondary's own path would only hold its LOG file.
  Status status = follows ? DB::OpenAsSecondary(options, path, "", families, &handles, &db)
                          : DB::OpenForReadOnly(options, path, families, &handles, &db);
  const auto &logs = secondary->files->replayed_logs;
  // RocksDB does not say which WAL file it could not replay.
  if (!status.ok()) return strdup((status.ToString() + (logs.empty() ? "" : " in " + logs.back())).c_str());
  secondary->db = std::unique_ptr<DB>(std::move(db));
  for (auto *handle : handles) secondary->handles.emplace_back(handle);

  ColumnFamilyMetaData contents;
  secondary->db->GetColumnFamilyMetaData(handles.back(), &contents);
  if (follows && !contents.blob_files.empty()) return message(Status::TryAgain("the first blob file has appeared"));
  status = check_blob_files(*secondary->env, path, contents);
  if (!status.ok()) return message(status);
  for (const auto &level : contents.levels) {
    for (const auto &table : level.files) secondary->tables += table.name;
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

const char *streamdiff_secondary_tables(const streamdiff_secondary *secondary) { return secondary->tables.c_str(); }

const char *streamdiff_secondary_replayed_log(const streamdiff_secondary *secondary, size_t index) {
  const auto &logs = secondary->files->replayed_logs;
  return index < logs.size() ? logs[index].c_str() : nullptr;
}

bool streamdiff_secondary_can_follow(const streamdiff_secondary *secondary) { return secondary->can_follow; }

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
    const auto &columns = entries->columns();
    if (columns.size() > 1 || (columns.size() == 1 && !columns[0].name().empty())) {
      return message(Status::NotSupported("an entry has wide columns"));
    }
    if (!visit(context, key.data(), key.size(), value.data(), value.size())) break;
  }
  return message(entries->status());
}

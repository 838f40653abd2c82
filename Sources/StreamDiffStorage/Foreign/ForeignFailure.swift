import CRocksDBShims

extension StorageError {
  /// Explains a status that RocksDB returned for another program's database.
  ///
  /// The code is `.foreign` for a database that this program cannot read, `.damaged` for missing or corrupt files, and `.io` if
  /// another attempt may succeed.
  init(foreignStatus status: String, database: String) {
    func has(_ text: String) -> Bool { status.firstRange(of: text) != nil }
    // RocksDB appends the MANIFEST to every error in a table that it lists.
    let blame = status.firstRange(of: " in file \(database)/MANIFEST-")
    let cause = String(status[..<(blame?.lowerBound ?? status.endIndex)])
    if has("unsupported format_version") {
      self.init(
        .foreign, path: Self.unreadableTable(in: database) ?? database,
        "\(cause); this build reads table format 5, and RocksDB 9 and later write a newer one by default. Set "
          + "format_version=5 in the owner's table options, and compact all levels there, including the last")
    } else if has("table type") {
      self.init(
        .foreign, path: database, "\(cause); only block-based tables can be read, so push an NDJSON export")
    } else if has("unknown record type") {
      self.init(
        .foreign, path: database,
        "\(cause); a newer RocksDB wrote this WAL record. If the owner sets track_and_verify_wals, turn it off"
      )
    } else if has("wide columns") {
      self.init(.foreign, path: database, "\(cause); push an NDJSON export instead")
    } else if has("more levels than") {
      self.init(.foreign, path: database, "\(cause); the database needs its OPTIONS file")
    } else if status.hasPrefix("Invalid argument") || status.hasPrefix("Not implemented") {
      self.init(
        .foreign, path: database,
        "\(cause); the column family must exist, and use the default comparator and no custom merge operator")
    } else if has("Too many open files") {
      self.init(.io, path: database, "\(cause); raise `ulimit -n` above the number of table files")
    } else if has("Permission denied") {
      self.init(.io, path: database, "\(cause); run the command as a user who can read all files")
    } else if status.hasPrefix("Corruption") {
      self.init(damage: cause, status: status, database: database)
    } else {
      self.init(.io, path: database, status)
    }
  }

  private init(damage cause: String, status: String, database: String) {
    let remedy = "restore the file, or repair the database with its owner's tools"
    // If a table is missing, RocksDB tries LevelDB's suffix, and reports that name.
    if let suffix = cause.firstRange(of: ".ldb: No such file"),
      let number = cause[..<suffix.lowerBound].split(separator: "/").last
    {
      self.init(.damaged, path: "\(database)/\(number).sst", "this table file is missing; \(remedy)")
    } else if [".sst", ".log", ".blob"].contains(where: { cause.firstRange(of: $0) != nil }) {
      self.init(.damaged, path: database, "\(cause); \(remedy)")
    } else if let table = Self.unreadableTable(in: database) {
      self.init(.damaged, path: table, "\(cause); \(remedy)")
    } else {
      self.init(.damaged, path: database, "\(status); \(remedy)")
    }
  }

  private static func unreadableTable(in database: String) -> String? {
    let names = (try? PosixFileSystem().list(database)) ?? []
    let tables = names.filter { $0.hasSuffix(".sst") }.sorted().map { "\(database)/\($0)" }
    return tables.first { streamdiff_rocksdb_table_is_corrupt($0) != 0 }
  }
}

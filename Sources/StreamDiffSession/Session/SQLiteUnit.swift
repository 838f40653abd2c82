import StreamDiffCore

/// The names of a SQLite database and its side files. SQLite finds a side file by its name alone, so a push changes them
/// all together.
package enum SQLiteUnit {
  /// As `FileNaming.database(ofJournal:)`, but cheap enough to ask for every path of a tree.
  package static func database(ofSideFile path: [UInt8]) -> [UInt8]? { database(ofSideFile: path[...]) }

  /// Is not generic, because other modules would call it unspecialized.
  package static func database(ofSideFile path: ArraySlice<UInt8>) -> [UInt8]? {
    let dash = UInt8(ascii: "-")
    guard path.dropLast("wal".utf8.count).last == dash || path.dropLast("journal".utf8.count).last == dash
    else {
      return nil
    }
    return FileNaming.database(ofJournal: Array(path))
  }

  /// The paths of the database, its write-ahead log and its rollback journal.
  package static func members(of database: [UInt8]) -> [[UInt8]] {
    [database] + SQLiteLog.suffixes.map { database + $0.utf8 }
  }

  /// The path of the log's index, which SQLite can build again.
  package static func index(of database: [UInt8]) -> [UInt8] { database + "-shm".utf8 }
}

extension SyncSource {
  /// Whether the file at `path` begins as a SQLite database does. Blocks.
  package func hasDatabase(at path: [UInt8]) throws -> Bool {
    guard try hasRecord(of: path) else { return false }
    var cursor = PieceCursor(path, read: readLists)
    guard let first = cursor.next(read: readLists) else { return false }
    var hasHeader = false
    try readValues(of: [DirectoryKey.piece(path, first.digest)]) { _, value in
      hasHeader = value.withUnsafeBytes { $0.starts(with: SQLiteLog.databaseHeader) }
    }
    return hasHeader
  }
}

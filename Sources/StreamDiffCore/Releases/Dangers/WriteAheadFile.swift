/// One of the two files that SQLite keeps beside a database in WAL mode: the log `-wal`, or its index `-shm`.
///
/// A reader creates both. SQLite builds the index from the log, so neither holds data while the log is empty.
///
/// With an empty log, they cause no hold or warning, and are set aside only with their database. Excluding one does not
/// carry it to the next tree unless the database is excluded too, because SQLite would apply it to another version.
package struct WriteAheadFile: Hashable, Sendable {
  private static let logSuffix: [UInt8] = Array("-wal".utf8)
  private static let indexSuffix: [UInt8] = Array("-shm".utf8)

  package let database: [UInt8]
  package let isIndex: Bool

  /// - Returns: `nil` for a path with another suffix.
  package init?(_ path: [UInt8]) {
    let suffixBytes = Self.logSuffix.count
    guard path.count > suffixBytes, path[path.count - suffixBytes] == UInt8(ascii: "-") else { return nil }
    let suffix = Array(path.suffix(suffixBytes))
    guard suffix == Self.logSuffix || suffix == Self.indexSuffix else { return nil }
    database = path.dropLast(suffixBytes)
    isIndex = suffix == Self.indexSuffix
    guard database.last != UInt8(ascii: "/") else { return nil }
  }

  package static func log(of database: [UInt8]) -> [UInt8] { database + logSuffix }
}

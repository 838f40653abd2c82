import StreamDiffCore

/// Copies of the system records that a start needs, so that one damaged block does not make the complete state
/// unreadable. The records lie in the last block of a table and the copies in the first. Each flush writes all copies,
/// so that they are lost only if the newest table cannot be opened.
enum SystemCopies {
  /// Maximum number of named records with a copy, since each new record rewrites the copy of all.
  private static let maximumRecords = 1000

  /// Keys of the single records that have copies, and prefixes of the named ones.
  static let originals = [
    StoreKey.format, StoreKey.applied, StoreKey.sessionTable, StoreKey.keyspaces, StoreKey.writers,
    StoreKey.members, StoreKey.featureLevel, StoreKey.drops, StoreKey.controls,
  ]

  /// Key of a record's copy. Named records have one copy together.
  static func key(of key: [UInt8]) -> [UInt8] { [StoreKey.copyArea, key[1]] }

  /// Encodes records as one value: for each, `length u16 LE | key | length u16 LE | value`.
  static func encode(_ records: some Collection<(key: [UInt8], value: [UInt8])>) -> [UInt8] {
    guard records.count <= maximumRecords else { return [.max] }
    return records.flatMap { [$0.key, $0.value] }.reduce(into: []) { $0.append($1, prefix: .u16) }
  }

  /// - Returns: `nil` if the bytes are invalid, or there were too many records.
  static func decode(_ bytes: [UInt8]) -> [(key: [UInt8], value: [UInt8])]? {
    var reader = LittleEndianReader(bytes)
    var records: [(key: [UInt8], value: [UInt8])] = []
    while reader.remaining > 0 {
      guard let key = reader.field(.u16), let value = reader.field(.u16) else { return nil }
      records.append((key, value))
    }
    return records
  }
}

extension EngineReads {
  func value(of key: [UInt8]) throws(StorageError) -> [UInt8]? {
    try key.withBytes { (key) throws(StorageError) in try get(key) { Array($0) } }
  }

  /// A system record, or its copy if the record cannot be read.
  func systemRecord(_ key: [UInt8]) throws(StorageError) -> [UInt8]? {
    do throws(StorageError) {
      return try value(of: key)
    } catch  where error.code == .damaged {
      guard let copy = try? value(of: SystemCopies.key(of: key)) else { throw error }
      return copy
    }
  }

  /// The system records whose keys begin with `prefix`, or their copies if one of the records cannot be read.
  func systemRecords(_ prefix: [UInt8]) throws(StorageError) -> [(key: [UInt8], value: [UInt8])] {
    var records: [(key: [UInt8], value: [UInt8])] = []
    let iterator = iterator(below: StoreKey.end(of: prefix))
    prefix.withBytes { iterator.seek($0) }
    while iterator.isValid, iterator.key.starts(with: prefix) {
      records.append((Array(iterator.key), Array(iterator.value)))
      iterator.next()
    }
    do throws(StorageError) {
      try iterator.check()
      return records
    } catch  where error.code == .damaged {
      guard let bytes = try? value(of: SystemCopies.key(of: prefix)), let copies = SystemCopies.decode(bytes)
      else { throw error }
      return copies
    }
  }
}

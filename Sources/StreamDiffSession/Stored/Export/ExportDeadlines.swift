import StreamDiffCore

/// Follows the keys of a keyspace in an export, to check that each of its deadlines belongs to one of them.
struct DeadlineCursor {
  private let reader: ExportReader
  private var blocks: ArraySlice<ExportReader.Block>
  private var entries = ExportReader.Entries(plain: [])
  private var position = 0

  init(of keyspace: KeyspaceName, in reader: ExportReader) {
    self.reader = reader
    blocks = (reader.blocks[keyspace.deadlines] ?? [])[...]
  }

  /// Whether every deadline has met its key.
  var isAtEnd: Bool { position == entries.ranges.count && blocks.isEmpty }

  /// Takes the keyspace's next key.
  mutating func pass(_ key: ArraySlice<UInt8>) throws {
    if position == entries.ranges.count {
      guard let block = blocks.popFirst() else { return }
      (entries, position) = (try reader.entries(of: block), 0)
    }
    if entries.plain[entries.ranges[position].key] == key { position += 1 }
  }
}

extension ExportReader {
  /// Whether every key of a keyspace has a deadline that has passed. Blocks.
  func hasExpired(_ keyspace: SnapshotManifest.Keyspace, at time: KeyDeadline) throws -> Bool {
    guard let deadlines = keyspace.deadlineKeyspace, deadlines.entries == keyspace.entries else {
      return false
    }
    var hasExpired = true
    try read(deadlines) { _, value, _ in
      if let deadline = KeyDeadline(bytes: value), deadline > time { hasExpired = false }
    }
    return hasExpired
  }
}

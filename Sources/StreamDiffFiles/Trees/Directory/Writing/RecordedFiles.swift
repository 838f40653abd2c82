import StreamDiffCore

/// What pulls have written into one directory, as the changes in its `PullRecord` add up.
///
/// A change is two numbers, `key u64 LE | value u64 LE`. A later change of a key replaces an earlier one.
///
///     key            value                meaning
///     path's hash    entry's hash         a pull has written this entry; release 0.10.0 also recorded equal entries so
///     path's hash    entry's hash - 1     the same, but the keyspace has lost it since
///     path's hash    entry's hash - 2     a pull has found this entry equal to the keyspace's
///     path's hash    0                    the path holds nothing of a pull
///     scope's hash   1                    a pull has recorded all that it wrote at and below this path
///     0              entry's hash         a running pull may write this entry
///     0              0                    that pull has ended
///
/// Changes need no checksum. A damaged one matches no entry, and a pull keeps the entries that it does not know.
package struct RecordedFiles: Sendable {
  /// What the record says about an entry on disk.
  enum Origin {
    case pulled
    /// An earlier pull has written it, and a later one did not find it in the keyspace.
    case leftover
    /// A pull has found it equal to the keyspace's, so the user may have written it.
    case adopted
    /// An interrupted pull has written it.
    case interrupted
    /// A pull has written other content to its path.
    case edited
    case foreign

    var isPullsOwn: Bool { self == .pulled || self == .leftover || self == .interrupted }
  }

  struct Change: Equatable {
    static let byteCount: Int = 16
    static let endOfPull: Change = Change(key: 0, value: 0)

    fileprivate let key: UInt64
    fileprivate let value: UInt64

    static func announcing(_ entry: DirectoryEntry) -> Change { Change(key: 0, value: entry.hashes.entry) }

    static func recording(_ entry: DirectoryEntry, as origin: Origin) -> Change {
      let hashes = entry.hashes
      let offset: UInt64 =
        switch origin {
        case .leftover: 1
        case .adopted: 2
        default: 0
        }
      return Change(key: hashes.path, value: hashes.entry - offset)
    }

    static func forgetting(_ path: [UInt8]) -> Change { Change(key: pathHash(path), value: 0) }

    /// - Parameter path: as in a `PathSelection`; empty for the entire directory.
    static func covering(_ path: ArraySlice<UInt8>) -> Change {
      Change(key: pathHash([0] + path), value: scopeValue)
    }

    func append(to bytes: inout [UInt8]) {
      bytes.append(littleEndian: key)
      bytes.append(littleEndian: value)
    }
  }

  private static let scopeValue: UInt64 = 1

  private var values: [UInt64: UInt64] = [:]
  private var announced: Set<UInt64> = []

  /// Ignores a change that is cut short.
  package init(decoding changes: ArraySlice<UInt8>) {
    let bytes = changes.span.bytes
    values.reserveCapacity(changes.count / Change.byteCount)
    var offset = 0
    while let key = UInt64(littleEndian: bytes, at: offset),
      let value = UInt64(littleEndian: bytes, at: offset + Change.byteCount / 2)
    {
      offset += Change.byteCount
      switch (key, value) {
      case (0, 0): announced = []
      case (0, _): announced.insert(value)
      case (_, 0): values[key] = nil
      default: values[key] = value
      }
    }
  }

  /// The fewest changes that add up to the same.
  package func encode() -> [UInt8] {
    var bytes: [UInt8] = []
    bytes.reserveCapacity((values.count + announced.count) * Change.byteCount)
    for (key, value) in values { Change(key: key, value: value).append(to: &bytes) }
    for value in announced { Change(key: 0, value: value).append(to: &bytes) }
    return bytes
  }

  func origin(of entry: DirectoryEntry) -> Origin {
    let hashes = entry.hashes
    let value = values[hashes.path]
    if value == hashes.entry { return .pulled }
    if value == hashes.entry - 1 { return .leftover }
    if value == hashes.entry - 2 { return .adopted }
    if announced.contains(hashes.entry) || SpareName.isName(of: entry.path) { return .interrupted }
    return value == nil ? .foreign : .edited
  }

  func knows(_ path: [UInt8]) -> Bool { values[pathHash(path)] != nil }

  /// The hashes of all paths that may hold a pull's file within the selection; `nil` if the record does not have them all.
  func paths(in selection: PathSelection?) -> Set<UInt64>? {
    announced.isEmpty && covers(selection) ? Set(values.keys) : nil
  }

  /// Whether the change would have no effect.
  func includes(_ change: Change) -> Bool {
    change == .endOfPull ? announced.isEmpty : values[change.key, default: 0] == change.value
  }

  /// Whether every entry that a pull has written within the selection is recorded.
  func covers(_ selection: PathSelection?) -> Bool {
    if includes(.covering([])) { return true }
    guard let selection else { return false }
    return selection.paths.allSatisfy { path in
      let ends = path.indices.filter { path[$0] == UInt8(ascii: "/") } + [path.endIndex]
      return ends.contains { includes(.covering(path[..<$0])) }
    }
  }

  /// Forgets the recorded paths that are not among `present`.
  /// - Parameter known: how many of those are recorded.
  func forgettingAll(but present: some Sequence<[UInt8]>, known: Int) -> [Change] {
    guard values.values.count(where: { $0 != Self.scopeValue }) > known else { return [] }
    let staying = Set(present.lazy.map(pathHash))
    return values.compactMap { key, value in
      value == Self.scopeValue || staying.contains(key) ? nil : Change(key: key, value: 0)
    }
  }
}

/// FNV-1a. Records store its results, so it must not change.
private struct RecordHash {
  private var state: UInt64 = 0xcbf2_9ce4_8422_2325

  mutating func add(_ word: UInt64) { state = (state ^ word) &* 0x100_0000_01b3 }

  mutating func add(_ bytes: [UInt8]) {
    for byte in bytes { add(UInt64(byte)) }
  }

  /// The three lowest bits are set, which leaves the small numbers to the format.
  var value: UInt64 { (state ^ state >> 32) | 7 }
}

func pathHash(_ path: [UInt8]) -> UInt64 {
  var hash = RecordHash()
  hash.add(path)
  return hash.value
}

extension DirectoryEntry {
  /// The second hash covers the path, the kind and the content. A new mode or time is no edit.
  fileprivate var hashes: (path: UInt64, entry: UInt64) {
    var hash = RecordHash()
    hash.add(path)
    let ofPath = hash.value
    hash.add(UInt64(kind.rawValue) << 8)
    switch content {
    case .directory: break
    case .link(let target): hash.add(target)
    case .file(let file):
      for piece in file.pieces {
        hash.add(piece.digest.withBytes { UInt64(littleEndian: $0, at: 0) ?? 0 })
      }
    }
    return (ofPath, hash.value)
  }

  func hasSameContent(as other: DirectoryEntry) -> Bool { hashes == other.hashes }
}

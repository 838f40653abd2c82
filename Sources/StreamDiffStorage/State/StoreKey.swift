import StreamDiffCore

/// The layout of the state in its one column family. The first byte of a key selects the area:
///
/// ```text
/// 0 | 0 to 3, 0 | 6 to 10               copies of the records with the same second byte in area 4 (SystemCopies)
/// 1 | keyspace id u32 BE | key          an entry: first 8 bytes of its entry digest | its value
/// 2 | keyspace id u32 BE | key          its digest record: entry digest, 32 bytes | value length u32 LE
///                                       | a `PackPlace`, only if a pack holds the entry instead of area 1
/// 3 | keyspace id u32 BE | lower bound  a Merkle leaf (MerkleTree.LeafRecord); if the first one is a zero byte,
///                                       some were damaged, and all of the keyspace's are invalid
/// 4 | 0                                 format of the state u32 LE
/// 4 | 1                                 applied index u64 LE | its term u64 LE
/// 4 | 2 | name                          a keyspace: id u32 LE | kind u8
/// 4 | 3                                 all sessions: clock u64 LE | idle since u64 LE | used before u64 LE
///                                       | number of records u64 LE
/// 4 | 4 | session, 16 bytes             a session: last ordinal, index that decided it, conflicts, conflict
///                                       mask, fence, index and time of its last recorded use, each u64 LE
/// 4 | 5 | index of its use u64 BE       that session, 16 bytes | time of the use u64 LE
/// 4 | 6 | name                          the writer of that directory keyspace: session, 16 bytes | fence u64 LE | name
/// 4 | 7                                 the group's members (GroupMembers.encode); none in a group of one that was
///                                       never formed
/// 4 | 8                                 the group's feature level u8; none at level 0
/// 4 | 9                                 dropped keyspaces (DropHistory.encode); none before the first drop
/// 4 | 10                                control records (ControlTable.encode); none below feature level 2
/// ```
///
/// A batch changes all of them together, so that the state is consistent after a crash.
///
/// The eight bytes before a value let a read check it with one search; the digest record would cost a second one (3.5
/// of 8 µs of CPU a random read, 500 000 entries on a busy machine). A value altered at rest passes with a probability
/// of 2⁻⁶⁴; the offline check compares complete digests.
enum StoreKey {
  enum Area: UInt8, CaseIterable {
    case entries = 1
    case digests = 2
    case leaves = 3
  }

  static let copyArea: UInt8 = 0
  static let systemArea: UInt8 = 4
  static let format: [UInt8] = [systemArea, 0]
  static let applied: [UInt8] = [systemArea, 1]
  static let keyspaces: [UInt8] = [systemArea, 2]
  static let sessionTable: [UInt8] = [systemArea, 3]
  static let sessions: [UInt8] = [systemArea, 4]
  /// Sorted by use: the sessions that expire first come first.
  static let sessionUses: [UInt8] = [systemArea, 5]
  static let writers: [UInt8] = [systemArea, 6]
  static let members: [UInt8] = [systemArea, 7]
  static let featureLevel: [UInt8] = [systemArea, 8]
  static let drops: [UInt8] = [systemArea, 9]
  static let controls: [UInt8] = [systemArea, 10]

  static let voidLeaves: [UInt8] = [0]

  /// Format 2 added sessions; format 3 added writers of directories and copies of system records. Older states are
  /// accepted unchanged: they just lack these records. The record of members has no format of its own here: the data
  /// directory's format announces it, since it is in the log before it is in the state. So it is with feature levels.
  static let currentFormat: UInt32 = 3
  /// The format of a state whose digest records may have places. It never falls.
  static let packedFormat: UInt32 = 4
  /// The format of a state in which histories may have places too, and several records the same one.
  static let packedHistoryFormat: UInt32 = 5
  static let newestFormat: UInt32 = packedHistoryFormat

  /// Size of the area and keyspace id before a client's key.
  static let prefixBytes = 5

  static func prefix(_ area: Area, _ keyspace: UInt32) -> [UInt8] {
    withUnsafeBytes(of: keyspace.bigEndian) { [area.rawValue] + Array($0) }
  }

  /// The first key after all keys with a prefix, which begins with an area.
  static func end(of prefix: [UInt8]) -> [UInt8] {
    var key = prefix
    while key.last == .max { key.removeLast() }
    key[key.count - 1] += 1
    return key
  }

  /// The keyspace id in the key of an entry, a digest record or a leaf.
  static func keyspace(in key: UnsafeRawBufferPointer) -> UInt32? {
    key.count < prefixBytes ? nil : UInt32(bigEndian: key.loadUnaligned(fromByteOffset: 1, as: UInt32.self))
  }

  /// Returns the store key with its area replaced.
  static func moving(_ key: UnsafeRawBufferPointer, to area: Area) -> [UInt8] {
    var moved: [UInt8] = Array(key)
    moved[0] = area.rawValue
    return moved
  }

  static func session(_ id: SessionID) -> [UInt8] { sessions + id.bytes }

  static func sessionUse(_ index: LogIndex) -> [UInt8] {
    withUnsafeBytes(of: index.rawValue.bigEndian) { sessionUses + Array($0) }
  }

  static func keyspace(_ name: KeyspaceName) -> [UInt8] { keyspaces + Array(name.description.utf8) }
  static func writer(_ name: KeyspaceName) -> [UInt8] { writers + Array(name.description.utf8) }
}

/// Builds store keys in memory that is reused.
struct StoreKeyBuffer {
  private(set) var bytes: [UInt8]

  init(_ area: StoreKey.Area, _ keyspace: UInt32) {
    bytes = StoreKey.prefix(area, keyspace)
    bytes.reserveCapacity(256)
  }

  mutating func set(_ area: StoreKey.Area, _ keyspace: UInt32) {
    bytes[0] = area.rawValue
    for index in 0..<4 { bytes[1 + index] = UInt8(truncatingIfNeeded: keyspace >> UInt32(24 - 8 * index)) }
  }

  /// Lends the prefix followed by `key`.
  mutating func with<R, Failure: Error>(
    _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer) throws(Failure) -> R
  ) throws(Failure) -> R {
    bytes.removeLast(bytes.count - StoreKey.prefixBytes)
    bytes.append(contentsOf: key)
    return try bytes.withBytes(body)
  }
}

extension UnsafeRawBufferPointer {
  /// The client's key in this store key; `nil` if the store key belongs to another area or keyspace.
  func withinArea(_ area: StoreKey.Area, _ keyspace: UInt32) -> UnsafeRawBufferPointer? {
    guard count >= StoreKey.prefixBytes, self[0] == area.rawValue,
      loadUnaligned(fromByteOffset: 1, as: UInt32.self) == keyspace.bigEndian
    else { return nil }
    return UnsafeRawBufferPointer(rebasing: self[StoreKey.prefixBytes...])
  }
}

/// A digest record's value.
struct StoredDigest {
  static let byteCount = Digest.byteCount + 4

  var digest: Digest
  var valueBytes: Int
  var place: PackPlace?

  /// The size of the entry with its check.
  var entryBytes: Int { StoredEntry.checkBytes + valueBytes }

  init(digest: Digest, valueBytes: Int) {
    self.digest = digest
    self.valueBytes = valueBytes
  }

  /// - Returns: `nil` if the bytes are no digest record.
  init?(_ bytes: UnsafeRawBufferPointer) {
    guard bytes.count == Self.byteCount || bytes.count == Self.byteCount + PackPlace.byteCount else {
      return nil
    }
    digest = Digest(copying: UnsafeRawBufferPointer(rebasing: bytes[..<Digest.byteCount]).bytes)
    valueBytes = Int(
      UInt32(littleEndian: bytes.loadUnaligned(fromByteOffset: Digest.byteCount, as: UInt32.self)))
    guard bytes.count > Self.byteCount else { return }
    let place: PackPlace = PackPlace(UnsafeRawBufferPointer(rebasing: bytes[Self.byteCount...]))
    guard valueBytes <= Limits.valueBytes, place.length > 0, place.length <= entryBytes else { return nil }
    self.place = place
  }

  func with(_ place: PackPlace) -> StoredDigest {
    var record: StoredDigest = self
    record.place = place
    return record
  }

  /// Lends the encoded form.
  func withBytes<R>(_ body: (UnsafeRawBufferPointer) -> R) -> R {
    let count: Int = Self.byteCount + (place == nil ? 0 : PackPlace.byteCount)
    return withUnsafeTemporaryAllocation(byteCount: count, alignment: 8) { buffer in
      place?.store(in: UnsafeMutableRawBufferPointer(rebasing: buffer[Self.byteCount...]))
      digest.withBytes { $0.withUnsafeBytes { buffer.copyMemory(from: $0) } }
      buffer.storeBytes(of: UInt32(valueBytes).littleEndian, toByteOffset: Digest.byteCount, as: UInt32.self)
      return body(UnsafeRawBufferPointer(buffer))
    }
  }
}

/// An entry's value with the eight bytes that check it.
enum StoredEntry {
  static let checkBytes = 8

  /// Lends the bytes before the value.
  static func withCheck<R>(of digest: Digest, _ body: (UnsafeRawBufferPointer) -> R) -> R {
    digest.withBytes { $0.withUnsafeBytes { body(UnsafeRawBufferPointer(rebasing: $0[..<checkBytes])) } }
  }

  /// The value in a stored entry.
  /// - Returns: `nil` if the value does not match its check for `key`.
  static func value(
    in stored: UnsafeRawBufferPointer, of key: UnsafeRawBufferPointer, using hash: inout SHA256
  ) -> UnsafeRawBufferPointer? {
    guard stored.count >= checkBytes else { return nil }
    let value = UnsafeRawBufferPointer(rebasing: stored[checkBytes...])
    let digest = EntryDigest.of(key: key.bytes, value: value.bytes, using: &hash)
    return begins(stored, withCheckOf: digest) ? value : nil
  }

  static func begins(_ stored: UnsafeRawBufferPointer, withCheckOf digest: Digest) -> Bool {
    stored.count >= checkBytes
      && withCheck(of: digest) { $0.loadUnaligned(as: UInt64.self) == stored.loadUnaligned(as: UInt64.self) }
  }
}

/// A valid record of the system area.
enum SystemRecord {
  case format(UInt32)
  case applied(LogIndex, Term)
  case keyspace(KeyspaceRecord)
  case sessionTable(SessionTable)
  case session(SessionRecord)
  case sessionUse(SessionID, SessionUse)
  case writer(KeyspaceName, KeyspaceWriter)
  case members(GroupMembers)
  case featureLevel(FeatureLevel)
  case drops(DropHistory)
  case controls(ControlTable)

  /// - Returns: `nil` for an unknown key or an invalid value.
  init?(key: [UInt8], _ value: UnsafeRawBufferPointer) {
    if key == StoreKey.format {
      guard value.count == 4, let format = UInt32(littleEndian: value.bytes, at: 0) else { return nil }
      self = .format(format)
    } else if key == StoreKey.applied {
      guard value.count == 16, let index = UInt64(littleEndian: value.bytes, at: 0),
        let term = UInt64(littleEndian: value.bytes, at: 8), index <= LogIndex.maximum.rawValue,
        term <= Term.maximum.rawValue
      else { return nil }
      self = .applied(LogIndex(index), Term(term))
    } else if key.starts(with: StoreKey.keyspaces) {
      let text = String(decoding: key.dropFirst(StoreKey.keyspaces.count), as: UTF8.self)
      guard !text.isEmpty, let name = KeyspaceName(stored: text), value.count == 5,
        let id = UInt32(littleEndian: value.bytes, at: 0), 1..<UInt32.max ~= id,
        let kind = KeyspaceKind(rawValue: value[4])
      else { return nil }
      self = .keyspace(KeyspaceRecord(id: id, name: name, kind: kind))
    } else if key == StoreKey.sessionTable {
      guard let table = StoredSession.table(value) else { return nil }
      self = .sessionTable(table)
    } else if key.starts(with: StoreKey.sessions) {
      guard let id = SessionID(bytes: Array(key.dropFirst(StoreKey.sessions.count))),
        let record = StoredSession.record(id, value)
      else { return nil }
      self = .session(record)
    } else if key.starts(with: StoreKey.sessionUses) {
      guard let (id, use) = key.withBytes({ StoredSession.use($0, value) }) else { return nil }
      self = .sessionUse(id, use)
    } else if key.starts(with: StoreKey.writers) {
      let text = String(decoding: key.dropFirst(StoreKey.writers.count), as: UTF8.self)
      guard !text.isEmpty, let name = KeyspaceName(text), let writer = StoredSession.writer(value) else {
        return nil
      }
      self = .writer(name, writer)
    } else if key == StoreKey.members {
      guard let members = GroupMembers(decoding: Array(value)) else { return nil }
      self = .members(members)
    } else if key == StoreKey.featureLevel {
      guard value.count == 1, let level = FeatureLevel(rawValue: value[0]) else { return nil }
      self = .featureLevel(level)
    } else if key == StoreKey.drops {
      guard let drops = DropHistory(decoding: Array(value)) else { return nil }
      self = .drops(drops)
    } else if key == StoreKey.controls {
      guard let table = ControlTable(decoding: Array(value)) else { return nil }
      self = .controls(table)
    } else {
      return nil
    }
  }
}

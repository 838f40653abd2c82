/// The keyspaces of a snapshot or an export, with their roots.
public struct SnapshotManifest: Hashable, Sendable {
  public enum Kind: UInt8, Sendable {
    /// Stays until an operator deletes it.
    case manual = 1
    /// Taken and released by the snapshot policy.
    case automatic = 2
    case export = 3
    /// An export that a hook has filtered. Pushing it deletes nothing.
    case partialExport = 4
  }

  public struct Keyspace: Hashable, Sendable {
    public let name: KeyspaceName
    public let kind: KeyspaceKind
    public let root: Digest
    public let entries: Int
    /// The files and links of a directory keyspace; `nil` unless the server has counted them. It is not stored.
    package var files: Int?
    /// The total size of keys and values.
    public let bytes: Int
    /// Whether a directory push had changed the keyspace and had not completed.
    public fileprivate(set) var hasUnfinishedPush: Bool
    /// The position of its deadlines; `nil` if it has none. Only backups list it, and `encode` leaves it out.
    package private(set) var deadlines: KeyspacePosition?

    package init(
      name: KeyspaceName, kind: KeyspaceKind, position: KeyspacePosition, hasUnfinishedPush: Bool = false
    ) {
      self.hasUnfinishedPush = hasUnfinishedPush
      self.name = name
      self.kind = kind
      root = position.root
      entries = position.entries
      bytes = position.bytes
    }

    package var position: KeyspacePosition { KeyspacePosition(root: root, entries: entries, bytes: bytes) }

    /// Its deadlines as the keyspace that holds them; `nil` if it has none.
    package var deadlineKeyspace: Keyspace? {
      deadlines.map { Keyspace(name: name.deadlines, kind: .plain, position: $0) }
    }

    package func with(deadlines position: KeyspacePosition?) -> Keyspace {
      var keyspace = self
      keyspace.deadlines = position?.entries == 0 ? nil : position
      return keyspace
    }
  }

  /// The last log entry that it includes.
  public let index: LogIndex
  public package(set) var kind: Kind
  /// Seconds since 1970, by the clock of the replica that took it.
  public let created: UInt64
  /// Sorted by name.
  public package(set) var keyspaces: [Keyspace]

  package init(index: LogIndex, kind: Kind, created: UInt64, keyspaces: [Keyspace]) {
    self.index = index
    self.kind = kind
    self.created = created
    self.keyspaces = keyspaces
  }

  /// The keyspaces that listings show.
  package var listedKeyspaces: [Keyspace] { keyspaces.filter { $0.name != .reserved } }

  public var entries: Int { keyspaces.reduce(0) { $0 &+ $1.entries } }
  public var bytes: Int { keyspaces.reduce(0) { $0 &+ $1.bytes } }

  /// The number of keys that have a deadline.
  package var deadlineCount: Int { keyspaces.reduce(0) { $0 &+ ($1.deadlines?.entries ?? 0) } }

  /// What a backup stores: each keyspace, followed by that of its deadlines.
  package var storedKeyspaces: [Keyspace] {
    keyspaces.flatMap { [$0, $0.deadlineKeyspace].compactMap(\.self) }
  }
  package var storedBytes: Int { storedKeyspaces.reduce(0) { $0 &+ $1.bytes } }

  public subscript(name: KeyspaceName) -> Keyspace? { keyspaces.first { $0.name == name } }
}

/// Integers are little-endian:
///
///     version u8 = 1 | kind u8 | index u64 | created u64 | number of keyspaces u32
///     each keyspace: name length u8 | name | kind u8 | root, 32 bytes | entries u64 | bytes u64
extension SnapshotManifest {
  private static let version: UInt8 = 1

  package func encode() -> [UInt8] {
    var output = [Self.version, kind.rawValue]
    output.append(littleEndian: index.rawValue)
    output.append(littleEndian: created)
    output.append(littleEndian: UInt32(keyspaces.count))
    for keyspace in keyspaces {
      output.append(Array(keyspace.name.description.utf8), prefix: .u8)
      output.append(keyspace.kind.rawValue)
      keyspace.root.append(to: &output)
      output.append(littleEndian: UInt64(keyspace.entries))
      output.append(littleEndian: UInt64(keyspace.bytes))
    }
    return output
  }

  package init?(reading reader: inout LittleEndianReader) {
    guard reader.u8() == Self.version, let kind = reader.u8().flatMap({ Kind(rawValue: $0) }),
      let index = reader.u64(), index <= LogIndex.maximum.rawValue / 2, let created = reader.u64(),
      let count = reader.u32()
    else { return nil }
    self.init(index: LogIndex(index), kind: kind, created: created, keyspaces: [])
    for _ in 0..<count {
      guard let text = reader.text(.u8), !text.isEmpty, let name = KeyspaceName(text),
        keyspaces.last.map({ $0.name < name }) ?? true,
        let kind = reader.u8().flatMap({ KeyspaceKind(rawValue: $0) }), let root = reader.digest(),
        let entries = reader.u64().flatMap({ Int(exactly: $0) }),
        let bytes = reader.u64().flatMap({ Int(exactly: $0) })
      else { return nil }
      let position = KeyspacePosition(root: root, entries: entries, bytes: bytes)
      keyspaces.append(Keyspace(name: name, kind: kind, position: position))
    }
  }
}

/// A manifest has no room for more fields, so the marks of unfinished pushes are stored apart from it:
///
///     number of marked keyspaces u32 | the position of each in `keyspaces` u32
extension SnapshotManifest {
  /// Whether any keyspace has an unfinished push.
  public var hasUnfinishedPush: Bool { keyspaces.contains(where: \.hasUnfinishedPush) }

  package func encodePushMarks() -> [UInt8] {
    let marked = keyspaces.indices.filter { keyspaces[$0].hasUnfinishedPush }
    return ([marked.count] + marked).flatMap { [UInt8](littleEndian: UInt32($0)) }
  }

  /// - Returns: `false` if the marks are malformed.
  package mutating func readPushMarks(from reader: inout LittleEndianReader) -> Bool {
    guard let count = reader.u32() else { return false }
    for _ in 0..<count {
      guard let position = reader.u32().map({ Int($0) }), position < keyspaces.count else { return false }
      keyspaces[position].hasUnfinishedPush = true
    }
    return true
  }
}

/// The positions of the deadlines, which follow the manifest in an export of format 2:
///
///     number of keyspaces with deadlines u32 | for each: its position in `keyspaces` u32 | root, 32 bytes | entries u64 | bytes u64
extension SnapshotManifest {
  package func encodeDeadlines() -> [UInt8] {
    var output = [UInt8](littleEndian: UInt32(keyspaces.count { $0.deadlines != nil }))
    for (position, keyspace) in keyspaces.enumerated() {
      guard let deadlines = keyspace.deadlines else { continue }
      output.append(littleEndian: UInt32(position))
      deadlines.root.append(to: &output)
      output.append(littleEndian: UInt64(deadlines.entries))
      output.append(littleEndian: UInt64(deadlines.bytes))
    }
    return output
  }

  /// - Returns: `false` if the positions are malformed.
  package mutating func readDeadlines(from reader: inout LittleEndianReader) -> Bool {
    guard let count = reader.u32() else { return false }
    for _ in 0..<count {
      guard let position = reader.u32().map({ Int($0) }), position < keyspaces.count,
        keyspaces[position].kind == .plain, keyspaces[position].deadlines == nil, let root = reader.digest(),
        let entries = reader.u64().flatMap({ Int(exactly: $0) }), entries > 0,
        let bytes = reader.u64().flatMap({ Int(exactly: $0) })
      else { return false }
      let deadlines = KeyspacePosition(root: root, entries: entries, bytes: bytes)
      keyspaces[position] = keyspaces[position].with(deadlines: deadlines)
    }
    return true
  }
}

/// A snapshot that a replica keeps.
public struct SnapshotInfo: Hashable, Sendable {
  public package(set) var manifest: SnapshotManifest
  /// The size of its table files that the live state no longer uses. Other snapshots may share them.
  public package(set) var pinnedBytes: UInt64 = 0
  /// Damage that the replica has found in it.
  public package(set) var damage: String?

  package init(_ manifest: SnapshotManifest) { self.manifest = manifest }
}

/// A replica's snapshots as `status` reports them.
public struct SnapshotStatus: Hashable, Sendable {
  public package(set) var count = 0
  /// Zero without a snapshot.
  public package(set) var newest = LogIndex.zero
  public package(set) var leases = 0
  /// One of closed, open, half-open and locked.
  public package(set) var breaker = ""
  /// Why the replica is not taking an automatic snapshot now.
  public package(set) var waiting = ""

  package init() {}
}

/// How far a mirror's target has followed its source.
package struct MirrorPosition: Hashable, Sendable {
  static let byteCount = 14

  /// The source index of the last complete round; zero before the first.
  package let index: LogIndex
  /// When that round began, or else when the mirror was attached: Unix milliseconds on the clock of the target's leader.
  package let time: UInt64

  package init(index: LogIndex, time: UInt64) {
    self.index = index
    self.time = min(time, 1 << 48 - 1)
  }

  /// `index u64 LE | time u48 LE`, which keeps a batch within `Command.overheadBytes`.
  func encode() -> [UInt8] { [UInt8](littleEndian: index.rawValue) + [UInt8](littleEndian: time).prefix(6) }

  init?(decoding bytes: ArraySlice<UInt8>) {
    var reader = LittleEndianReader(bytes)
    guard let index = reader.u64(), index <= LogIndex.maximum.rawValue, let low = reader.u32(),
      let high = reader.u16()
    else { return nil }
    self.init(index: LogIndex(index), time: UInt64(high) << 32 | UInt64(low))
  }
}

/// The control record that makes a keyspace the target of a mirror.
///
///     version u8 = 1 | client 16 | session 16 | position | keyspace id u32 LE | source 16 | upstream, 16 each
package struct MirrorRecord: Hashable, Sendable {
  private static let version: UInt8 = 1

  /// The process that attached last.
  package var client: SessionID
  /// The only session that may write the keyspace. Each connection has a new one.
  package var session: SessionID
  package var position: MirrorPosition
  /// The id of the keyspace in the source group.
  package var keyspaceID: UInt32
  package var source: GroupID
  /// The groups that the source mirrors in turn, nearest first.
  package var upstream: [GroupID]

  package init(of origin: MirrorOrigin, client: SessionID, session: SessionID, position: MirrorPosition) {
    self.client = client
    self.session = session
    self.position = position
    keyspaceID = origin.keyspaceID
    source = origin.identity.group
    upstream = origin.upstream
  }

  package func encode() -> [UInt8] {
    var bytes = [Self.version] + client.bytes + session.bytes
    bytes += position.encode()
    bytes.append(littleEndian: keyspaceID)
    for group in [source] + upstream { bytes += group.bytes }
    return bytes
  }

  package init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    guard reader.u8() == Self.version,
      let client = reader.id(SessionID.self),
      let session = reader.id(SessionID.self),
      let position = MirrorPosition(decoding: reader.take(MirrorPosition.byteCount) ?? []),
      let keyspaceID = reader.u32(), let groups = [GroupID](joined: bytes.suffix(reader.remaining)),
      let source = groups.first
    else { return nil }
    self.client = client
    self.session = session
    self.position = position
    self.keyspaceID = keyspaceID
    self.source = source
    upstream = Array(groups.dropFirst())
  }
}

extension [GroupID] {
  /// Splits concatenated ids. Returns `nil` if the last one is incomplete.
  package init?(joined bytes: ArraySlice<UInt8>) {
    guard bytes.count.isMultiple(of: GroupID.byteCount) else { return nil }
    self = stride(from: bytes.startIndex, to: bytes.endIndex, by: GroupID.byteCount).compactMap {
      GroupID(bytes: [UInt8](bytes[$0..<$0 + GroupID.byteCount]))
    }
  }
}

extension ControlTable {
  /// - Returns: `nil` unless the keyspace is the target of a mirror.
  package func mirror(of keyspace: KeyspaceName) -> MirrorRecord? {
    isEmpty ? nil : self[ControlKey(kind: .mirror, keyspace: keyspace)].flatMap(MirrorRecord.init(decoding:))
  }
}

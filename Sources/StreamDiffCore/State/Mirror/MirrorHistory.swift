/// What a keyspace has received from its latest mirror. It remains after a detach, until the keyspace is dropped.
///
///     flags u8 | index u64 LE | keyspace id u32 LE
///     | [1: anchor index u64 LE, epoch 16] | [2: session 16] | [4: root 32, index u64 LE]
///     | [8: count u8, handovers] | sources, 16 each
///
/// Flag 16 is `isComplete`.
///
/// A target knows only the position of its direct source. If it is detached, left unchanged, and then mirrors another
/// group of the same chain, nothing notices that this group is behind it or was replaced by an older copy. A target
/// that is restored from an export is an ordinary keyspace.
package struct MirrorHistory: Hashable, Sendable {
  /// An entry of the source's log that the target has received.
  package struct Anchor: Hashable, Sendable {
    package var index: LogIndex
    package var epoch: EpochID
  }

  /// The source group, then the groups that it mirrored in turn. Never empty.
  package private(set) var sources: [GroupID]
  /// The id of the keyspace in the source group.
  let keyspaceID: UInt32
  /// The target may hold the source's writes up to this index.
  package private(set) var index: LogIndex
  /// `nil` if the source had recorded no epoch.
  package private(set) var anchor: Anchor?
  /// While the mirror record has this session, its position lies in the anchor's epoch. A round therefore needs no second commit.
  private var session: SessionID?
  /// The keyspace's root at the detach, including its deadlines. It is `nil` while the mirror is attached, and if the detach
  /// has left no record.
  package private(set) var detachedRoot: Digest?
  /// The index of `detachedRoot` in the target's own log.
  private(set) var detachedAt = LogIndex.zero
  /// Whether the target had all of the source's writes up to `index` at the detach. Only a keyspace with deadlines records it.
  private(set) var isComplete = false
  /// The former sources of `sources`, the latest first.
  private(set) var handovers: [MirrorHandover] = []

  package var source: GroupID { sources[0] }

  package mutating func detach(with root: Digest, at index: LogIndex, isComplete: Bool = false) {
    detachedRoot = root
    self.isComplete = isComplete
    detachedAt = index
  }

  /// The history to store before a round first changes the target.
  /// - Parameter stored: the present history, which is returned if it already covers the round.
  package static func receiving(_ origin: MirrorOrigin, by record: MirrorRecord, stored: Self?) -> Self {
    var history = Self(
      sources: [record.source] + record.upstream, keyspaceID: record.keyspaceID, index: .zero)
    let former = origin.handovers.filter { !history.sources.contains($0.group) }
    history.handovers = Array(former.prefix(MirrorHandover.capacity))
    guard let epoch = origin.epoch else {
      // The record has the index. What is stored stays true, unless this is a new first copy.
      if record.position.index > .zero, let stored, stored.source == record.source {
        history.anchor = stored.anchor
        history.handovers = stored.handovers
      }
      return history
    }
    if let stored, stored.session == record.session, stored.anchor?.epoch == epoch,
      stored.sources == history.sources, stored.handovers == history.handovers
    {
      return stored
    }
    history.index = origin.index
    history.anchor = Anchor(index: origin.index, epoch: epoch)
    history.session = record.session
    return history
  }

  /// The history as of a mirror record, in a form that stays valid when the record is replaced or removed.
  /// - Returns: `nil` if no mirror has changed the keyspace.
  package static func current(_ stored: Self?, record: MirrorRecord?) -> Self? {
    var history = stored
    history?.session = nil
    guard let record, record.position.index > .zero else { return history }
    let position = record.position.index
    var result = Self(attaching: record)
    // The stored history may be that of a former source.
    guard let stored, stored.source == record.source else { return result }
    result.anchor = stored.anchor
    result.handovers = stored.handovers
    guard stored.session == record.session, let anchor = stored.anchor else { return result }
    result.index = max(position, anchor.index)
    result.anchor?.index = result.index
    return result
  }
}

extension MirrorHistory {
  /// What the mirror record alone tells.
  package init(attaching record: MirrorRecord) {
    self.init(
      sources: [record.source] + record.upstream, keyspaceID: record.keyspaceID, index: record.position.index)
  }

  package func encode() -> [UInt8] {
    let anchorFlag: UInt8 = anchor == nil ? 0 : 1
    let sessionFlag: UInt8 = session == nil ? 0 : 2
    let rootFlag: UInt8 = detachedRoot == nil ? 0 : 4
    let handoverFlag: UInt8 = handovers.isEmpty ? 0 : 8
    let completeFlag: UInt8 = isComplete ? 16 : 0
    var bytes = [anchorFlag | sessionFlag | rootFlag | handoverFlag | completeFlag]
    bytes.append(littleEndian: index.rawValue)
    bytes.append(littleEndian: keyspaceID)
    if let anchor {
      bytes.append(littleEndian: anchor.index.rawValue)
      bytes += anchor.epoch.bytes
    }
    if let session { bytes += session.bytes }
    if let detachedRoot {
      detachedRoot.append(to: &bytes)
      bytes.append(littleEndian: detachedAt.rawValue)
    }
    if !handovers.isEmpty { bytes += [UInt8(handovers.count)] + handovers.flatMap { $0.encode() } }
    for group in sources { bytes += group.bytes }
    return bytes
  }

  /// - Returns: `nil` unless `encode` produces exactly these bytes.
  package init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    guard let flags = reader.u8(), let index = reader.u64(), let keyspaceID = reader.u32() else { return nil }
    var anchor: Anchor?
    if flags & 1 != 0, let index = reader.u64(), let epoch = reader.id(EpochID.self) {
      anchor = Anchor(index: LogIndex(index), epoch: epoch)
    }
    let session = flags & 2 == 0 ? nil : reader.id(SessionID.self)
    let root = flags & 4 == 0 ? nil : reader.digest()
    let detachedAt = flags & 4 == 0 ? nil : reader.u64()
    let count = flags & 8 == 0 ? 0 : min(Int(reader.u8() ?? 0), MirrorHandover.capacity)
    let handovers = (0..<count).compactMap { _ in MirrorHandover(reading: &reader) }
    guard let sources = [GroupID](joined: bytes.suffix(reader.remaining)),
      1...MirrorOrigin.longestChain ~= sources.count
    else { return nil }
    self.init(
      sources: sources, keyspaceID: keyspaceID, index: LogIndex(index), anchor: anchor, session: session)
    if let root, let detachedAt { detach(with: root, at: LogIndex(detachedAt), isComplete: flags & 16 != 0) }
    self.handovers = handovers
    guard encode() == bytes else { return nil }
  }
}

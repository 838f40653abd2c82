/// Where a channel stands in its own group. It changes with every move, and if the channel is removed and created again.
///
///     version u64 LE | index u64 LE
package struct ChannelStamp: Hashable, Sendable {
  /// Stands for the channel of a source that has not sent its stamp. No version has the number 0.
  static let unknown: ChannelStamp = ChannelStamp(version: 0, move: .zero)

  private let version: UInt64
  let move: LogIndex

  /// - Parameter move: the index of the channel's last move; zero if none is recorded.
  package init(version: UInt64, move: LogIndex) {
    self.version = version
    self.move = move
  }

  func encode() -> [UInt8] { [version, move.rawValue].flatMap { [UInt8](littleEndian: $0) } }

  init?(reading reader: inout LittleEndianReader) {
    guard let version = reader.u64(), let move = reader.u64() else { return nil }
    self.init(version: version, move: LogIndex(move))
  }
}

/// A channel's stamp, and the stamps at which other groups had that channel when a mirror last copied it.
///
///     stamp | count u8 | for each copy: group 16, stamp, is own u8
package struct ChannelReceipt: Hashable, Sendable {
  struct Copy: Hashable, Sendable {
    let group: GroupID
    let stamp: ChannelStamp
    /// Whether that group has made the move itself, and has not only passed it on.
    var isOwn: Bool = false
  }

  /// The most groups through which a channel is traced.
  private static let maximumCopies: Int = 4

  let stamp: ChannelStamp
  /// The nearest group first.
  let copies: [Copy]

  init(_ stamp: ChannelStamp, copies: [Copy]) {
    self.stamp = stamp
    self.copies = Array(copies.prefix(Self.maximumCopies))
  }

  func encode() -> [UInt8] {
    var bytes = stamp.encode()
    bytes.append(UInt8(copies.count))
    for copy in copies {
      bytes += copy.group.bytes
      bytes += copy.stamp.encode()
      bytes.append(copy.isOwn ? 1 : 0)
    }
    return bytes
  }

  init?(reading reader: inout LittleEndianReader) {
    guard let stamp = ChannelStamp(reading: &reader), let count = reader.u8() else { return nil }
    var copies: [Copy] = []
    for _ in 0..<count {
      guard let group = reader.id(GroupID.self), let stamp = ChannelStamp(reading: &reader),
        let own = reader.u8()
      else {
        return nil
      }
      copies.append(Copy(group: group, stamp: stamp, isOwn: own == 1))
    }
    self.init(stamp, copies: copies)
  }
}

/// What mirrors have delivered to the channels of one keyspace. Removing a channel erases its moves, but not its receipt.
///
///     is guarded u8 | index of the detach u64 LE | by ascending name: name, length u16 LE | is current u8 | `ChannelReceipt`
///
/// A detached target has a move of its own if its stamp differs from its receipt's, and the source has received a move
/// if its receipt has the target's present stamp. Each channel is checked until a mirror has delivered it, and after
/// that the mirror overwrites any move. Without receipts, channels that differ are assumed to have moved. A channel
/// that one site has created and removed since its last detach or attach leaves no trace.
package struct ChannelReceipts: Hashable, Sendable {
  /// Keeps one keyspace's receipts within a control record.
  package static let capacity: Int = 32

  private var receipts: [VersionTag: ChannelReceipt] = [:]
  /// The channels that a mirror has delivered since the keyspace was last writable.
  private var current: Set<VersionTag> = []
  /// Whether the keyspace has been a detached target or a former source. Its other channels may then have moves of their own.
  private var isGuarded: Bool = false
  /// The detach at which every channel got a receipt; zero if there is none.
  private var detachedAt: LogIndex = .zero

  package init() {}

  subscript(channel: VersionTag) -> ChannelReceipt? { receipts[channel] }

  /// Whether a mirror has to check this channel although the keyspace is attached.
  func guards(_ channel: VersionTag) -> Bool { isGuarded && !current.contains(channel) }

  /// Whether a channel without a receipt did not exist when the keyspace was detached.
  static func lists(_ stored: Self?, allChannelsAt history: MirrorHistory?) -> Bool {
    history?.detachedRoot == nil || stored?.detachedAt == history?.detachedAt
  }

  /// Notes that a round has left the channel, at this stamp, equal to that of its source.
  package mutating func receive(_ origin: MirrorOrigin, at stamp: ChannelStamp, in target: MirrorIdentity) {
    guard let channel = origin.channel else { return }
    let theirs = origin.provenance?.receipt
    let direct = ChannelReceipt.Copy(
      group: origin.identity.group, stamp: theirs?.stamp ?? .unknown, isOwn: origin.provenance?.isOwn ?? false
    )
    let indirect = theirs?.copies.filter { !target.matches($0.group) } ?? []
    if receipts[channel] == nil, receipts.count >= Self.capacity {
      let names = receipts.keys.sorted()
      let dropped = names.first { !current.contains($0) } ?? names[0]
      receipts[dropped] = nil
      current.remove(dropped)
      detachedAt = .zero
    }
    receipts[channel] = ChannelReceipt(stamp, copies: [direct] + indirect)
    current.insert(channel)
  }

  /// Lists the channels of a keyspace that is being detached, or that a mirror is about to take from its own writers.
  /// - Parameter history: that of the keyspace, if this is a detach.
  package mutating func guardMoves(
    of channels: [MirrorTargetChannel], detaching history: MirrorHistory? = nil
  ) {
    // A channel that has gone since its delivery was removed by the mirror, so its return undoes nothing.
    for name in current where name != .stable && !channels.contains(where: { $0.name == name }) {
      receipts[name] = nil
    }
    isGuarded = true
    current = []
    if let history { detachedAt = history.detachedAt }
    for channel in channels where receipts[channel.name] == nil {
      guard receipts.count < Self.capacity else { return detachedAt = .zero }
      // A stored keyspace may have been mirrored without a receipt.
      let source = channel.wasMovedByMirror ? history?.source : nil
      receipts[channel.name] = ChannelReceipt(
        .unknown, copies: source.map { [.init(group: $0, stamp: .unknown)] } ?? [])
    }
  }

  package func encode() -> [UInt8] {
    var bytes: [UInt8] = [isGuarded ? 1 : 0] + [UInt8](littleEndian: detachedAt.rawValue)
    for (channel, receipt) in receipts.sorted(by: { $0.key < $1.key }) {
      bytes += channel.description.encodedText + [current.contains(channel) ? 1 : 0] + receipt.encode()
    }
    return bytes
  }

  /// - Returns: `nil` unless `encode` produces exactly these bytes.
  package init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    guard let flag = reader.u8(), let index = reader.u64() else { return nil }
    isGuarded = flag == 1
    detachedAt = LogIndex(index)
    while reader.remaining > 0 {
      guard let channel = reader.text(.u16).flatMap({ VersionTag($0) }), let flag = reader.u8(),
        let receipt = ChannelReceipt(reading: &reader)
      else { return nil }
      receipts[channel] = receipt
      if flag == 1 { current.insert(channel) }
    }
    guard encode() == bytes else { return nil }
  }
}

/// What the source of a mirror says about its channel: the present stamp, what it has received itself, and its rollbacks.
///
///     flags u8 | `ChannelReceipt` | count u16 LE | for each rollback: two roots | [mirrored root 32]
///
/// Flag 1 is `isComplete`, and flag 2 `isOwn`.
///
/// If the source has had a rollback and another release between two rounds, the target first repeats the rollback,
/// provided that both groups retain its two versions. A later rollback then skips the withdrawn version on both sides.
/// A rollback to content that the target lacks gets a new number there, so its machines take it for a release.
package struct ChannelProvenance: Hashable, Sendable {
  struct Rollback: Hashable, Sendable {
    let withdrawn: Digest
    let destination: Digest
  }

  let receipt: ChannelReceipt
  /// `false` if the source was detached without receipts, and may then have received the channel without a record.
  let isComplete: Bool
  /// Whether a client of the source has made the last move.
  let isOwn: Bool
  /// The content to which a mirror has last moved the channel. It stands in for a stamp that the stored state lacks.
  let mirroredRoot: Digest?
  /// One for each retained version that the channel has withdrawn.
  private let rollbacks: [Rollback]

  init(
    of channel: VersionTag, at stamp: ChannelStamp, in log: VersionLog, _ stored: ChannelReceipts?,
    _ history: MirrorHistory?, rollbacks: [Rollback]
  ) {
    func root(_ number: UInt64?) -> Digest? { log.versions.first { $0.number == number }?.root }
    receipt = ChannelReceipt(stamp, copies: stored?[channel]?.copies ?? [])
    isComplete = ChannelReceipts.lists(stored, allChannelsAt: history)
    let mirrored = log.moves.firstIndex { $0.writer.hasPrefix(VersionNote.mirrorPrefix) }
    isOwn = mirrored != 0 && stored?[channel]?.stamp != stamp
    mirroredRoot =
      receipt.copies.first?.stamp ?? .unknown == .unknown ? root(mirrored.map { log.moves[$0].to }) : nil
    self.rollbacks = rollbacks
  }

  /// Where the source's channel went when it withdrew this content; `nil` if it has not.
  func destination(ofRollbackFrom root: Digest) -> Digest? {
    rollbacks.first { $0.withdrawn == root }?.destination
  }

  package func encode() -> [UInt8] {
    var bytes: [UInt8] = [(isComplete ? 1 : 0) | (isOwn ? 2 : 0)] + receipt.encode()
    bytes.append(littleEndian: UInt16(rollbacks.count))
    for rollback in rollbacks { bytes += rollback.withdrawn.bytes + rollback.destination.bytes }
    return bytes + (mirroredRoot?.bytes ?? [])
  }

  /// - Returns: `nil` unless `encode` produces exactly these bytes.
  package init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    guard let flags = reader.u8(), let receipt = ChannelReceipt(reading: &reader),
      let rollbacks = reader.list(
        .u16,
        { reader in
          reader.digest().flatMap { first in
            reader.digest().map { Rollback(withdrawn: first, destination: $0) }
          }
        })
    else { return nil }
    (self.receipt, self.rollbacks) = (receipt, rollbacks)
    (isComplete, isOwn) = (flags & 1 != 0, flags & 2 != 0)
    mirroredRoot = reader.digest()
    guard encode() == bytes else { return nil }
  }
}

extension MirrorOrigin {
  /// The target's version to which its channel must first return, because the source has rolled back and moved on between two
  /// rounds. Without that move, a rollback on the target would lead to the withdrawn version.
  /// - Parameter versions: those that the target retains, oldest first.
  package func missedRollback(among versions: [VersionRecord]) -> VersionRecord? {
    guard let channel, let current = versions.version(.tag(channel)), current.root != root,
      let destination = provenance?.destination(ofRollbackFrom: current.root), destination != root
    else { return nil }
    return versions.last { $0.root == destination && $0.number < current.number && !$0.hasUnfinishedPush }
  }
}

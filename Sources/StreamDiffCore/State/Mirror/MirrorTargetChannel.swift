/// One channel of a versioned target. It decides whether a mirror would undo a move that its source has not received.
package struct MirrorTargetChannel: Sendable {
  package let name: VersionTag
  /// `nil` if the channel does not exist.
  package let stamp: ChannelStamp?
  let root: Digest?
  let wasMovedByMirror: Bool
  private let receipts: ChannelReceipts?

  /// - Parameter version: the one that the channel names.
  package init(
    _ name: VersionTag, naming version: VersionRecord?, after lastMove: TagMove?, _ receipts: ChannelReceipts?
  ) {
    self.name = name
    self.receipts = receipts
    stamp = version.map { ChannelStamp(version: $0.number.rawValue, move: lastMove?.index ?? .zero) }
    root = version?.root
    wasMovedByMirror = lastMove?.note.isByMirror ?? false
  }

  var isGuardedWhileAttached: Bool { receipts?.guards(name) ?? false }

  /// Whether the source's channel has the same content, or descends from this channel's last move.
  func isKnown(to origin: MirrorOrigin, of target: MirrorIdentity) -> Bool {
    guard let stamp else { return false }
    if root == origin.root || Self.copies(in: origin, of: target).contains(where: { $0.stamp == stamp }) {
      return true
    }
    return origin.provenance?.mirroredRoot == root
      && origin.handovers.contains { target.matches($0.group) && stamp.move <= $0.index }
  }

  /// What the target's own clients have done to the channel since a mirror delivered it; `nil` if nothing.
  func ownChange(after history: MirrorHistory?) -> String? {
    guard let stamp else {
      if receipts?[name] != nil { return "has removed channel \(name)" }
      return ChannelReceipts.lists(receipts, allChannelsAt: history)
        ? nil : "may have removed channel \(name)"
    }
    return wasMovedByMirror || receipts?[name]?.stamp == stamp ? nil : "has moved channel \(name)"
  }

  /// What has happened to the channel of a former source, provided that `isKnown` is false; `nil` if it never existed.
  func change(unknownTo origin: MirrorOrigin, of target: MirrorIdentity) -> String? {
    let copies = Self.copies(in: origin, of: target)
    let isCertain = origin.provenance?.isComplete == true && !copies.contains { $0.stamp == .unknown }
    guard stamp == nil else { return "\(isCertain ? "has" : "may have") moved channel \(name)" }
    if !copies.isEmpty { return "has removed channel \(name)" }
    return isCertain ? nil : "may have removed channel \(name)"
  }

  /// Whether the channel came from the source through a third group, which has moved it since without the source's knowledge.
  func hasMove(ofGroupAfter origin: MirrorOrigin) -> Bool {
    let copies = receipts?[name]?.copies ?? []
    guard let mover = copies.first(where: \.isOwn), !origin.identity.matches(mover.group),
      copies.contains(where: { origin.identity.matches($0.group) })
    else { return false }
    let known = origin.provenance?.receipt.copies ?? []
    return !known.contains { $0.group == mover.group && $0.stamp.move >= mover.stamp.move }
  }

  /// Whether the source has received this channel from the target, which no longer has it.
  func wasRemoved(afterCopyTo origin: MirrorOrigin, of target: MirrorIdentity) -> Bool {
    stamp == nil && !Self.copies(in: origin, of: target).isEmpty
  }

  private static func copies(in origin: MirrorOrigin, of target: MirrorIdentity) -> [ChannelReceipt.Copy] {
    origin.provenance?.receipt.copies.filter { target.matches($0.group) } ?? []
  }
}

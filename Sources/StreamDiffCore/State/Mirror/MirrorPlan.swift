/// What a mirror has to copy, from the logs of its source and its target.
///
/// A target takes one call at a time. The mirror stays with its `main` subject, and leaves it briefly for the other channels.
///
/// The other channels thus follow about a second later, and the reported lag covers only the main one. In a keyspace
/// without `stable`, the copy of an older tagged version is the target's newest version for a moment.
package struct MirrorPlan: Sendable {
  /// What the user has asked for.
  package enum Scope: Hashable, Sendable {
    /// All channels and tags. If readers of the source get its newest content, also that.
    case everything
    /// As `everything` if the source has or had `stable`, and otherwise as `newest`.
    case unnamed
    case channel(VersionTag)
    case newest
  }

  /// What one call copies.
  package enum Subject: Hashable, Sendable {
    case channel(VersionTag)
    case newest(isAtomic: Bool)

    package var channel: VersionTag? {
      guard case .channel(let channel) = self else { return nil }
      return channel
    }
  }

  private struct Roots: Hashable {
    let source: Digest?
    let target: Digest?
  }

  private let scope: Scope
  private let isAtomic: Bool
  private var source: [VersionTag: VersionLog.Version] = [:]
  private var target: [VersionTag: Digest] = [:]
  private var isSourceVersioned: Bool = false
  private var isTargetVersioned: Bool = false
  /// Stays set if the source loses its record of a removal, as when the keyspace is dropped.
  private var hasHadStable: Bool = false
  /// What each channel has named when the mirror last dealt with it, successfully or not.
  private var settled: [VersionTag: Roots] = [:]

  /// - Parameter isAtomic: whether the user wants a versioned target, whatever the source is.
  package init(_ scope: Scope, isAtomic: Bool) {
    self.scope = scope
    self.isAtomic = isAtomic
  }

  // MARK: Inputs

  /// - Parameter log: `nil` if the keyspace is missing or has no versions.
  package mutating func note(source log: VersionLog?) {
    source = Self.channels(in: log)
    isSourceVersioned = log != nil
    if let log, log.defaultVersion != .newest { hasHadStable = true }
  }

  package mutating func note(target log: VersionLog?) {
    target = Self.channels(in: log).mapValues(\.root)
    isTargetVersioned = log != nil
    settled = settled.filter { source[$0.key] != nil || target[$0.key] != nil }
  }

  package mutating func didCopy(_ channel: VersionTag, root: Digest) {
    target[channel] = root
    settled[channel] = Roots(source: root, target: root)
  }

  /// Leaves a channel alone until one side changes it.
  package mutating func skip(_ channel: VersionTag) { settled[channel] = roots(of: channel) }

  /// The target then has room for another tag, so the channels that it has refused get another attempt.
  package mutating func didRemove(_ channel: VersionTag) {
    target[channel] = nil
    settled = settled.filter { $0.value.source == nil || $0.value.source == $0.value.target }
  }

  // MARK: Decisions

  /// Whether the source's log decides what to copy.
  package var readsSource: Bool { scope == .everything || scope == .unnamed }

  package var copiesAllChannels: Bool {
    scope == .everything && isSourceVersioned || scope == .unnamed && hasHadStable
  }

  package var isStableRemoved: Bool { hasHadStable && source[.stable] == nil }

  package var main: Subject {
    if case .channel(let channel) = scope { return .channel(channel) }
    guard copiesAllChannels, hasHadStable else { return .newest(isAtomic: isAtomic || isSourceVersioned) }
    if source[.stable] != nil { return .channel(.stable) }
    return .channel(source.keys.min() ?? .stable)
  }

  /// The source's version of the main channel. A move of it must not wait for the copy of another channel.
  package var mainVersion: UInt64? { main.channel.flatMap { source[$0]?.number } }

  /// Whether the other channels come first, so that the newest content gets the highest number on a new target. Otherwise
  /// the main subject comes first, because the target judges by it whether it would lose writes.
  package var beginsWithOthers: Bool { main.channel == nil && !isTargetVersioned }

  /// The other channels that need a round, in the order of the source's versions, which the target's numbers then keep.
  ///
  /// Each needs one round even if it is equal, because the target keeps a receipt for the check of a failback.
  package var outdated: [VersionTag] {
    guard copiesAllChannels else { return [] }
    let wanted = source.filter { channel, _ in
      guard channel != main.channel else { return false }
      guard let last = settled[channel] else { return true }
      let now = roots(of: channel)
      return now.source != now.target && now != last
    }
    return wanted.sorted { ($0.value.number, $0.key) < ($1.value.number, $1.key) }.map(\.key)
  }

  /// The channels that only the target has. The mirror removes those that it has created.
  package var leftovers: [VersionTag] {
    guard copiesAllChannels else { return [] }
    return target.keys.filter { $0 != .stable && source[$0] == nil && settled[$0] != roots(of: $0) }.sorted()
  }

  package var hasOtherWork: Bool { !outdated.isEmpty || !leftovers.isEmpty }

  /// Whether mirrors of this source have created a channel, and have made all of its recorded moves.
  /// - Parameter moves: the newest first.
  package static func hasCreated(channelWith moves: [VersionLog.Move], from source: MirrorIdentity) -> Bool {
    guard let oldest = moves.last, oldest.from == nil || moves.count >= VersionLimits.movesPerTag else {
      return false
    }
    let writers = ([source.group] + source.aliases).map { VersionNote.mirrorPrefix + "\($0)" }
    return moves.allSatisfy { move in writers.contains { move.writer.hasPrefix($0) } }
  }

  private func roots(of channel: VersionTag) -> Roots {
    Roots(source: source[channel]?.root, target: target[channel])
  }

  private static func channels(in log: VersionLog?) -> [VersionTag: VersionLog.Version] {
    var channels: [VersionTag: VersionLog.Version] = [:]
    for version in log?.versions ?? [] {
      for tag in version.tagsWithoutMarks.compactMap({ VersionTag($0) }) { channels[tag] = version }
    }
    return channels
  }
}

package import StreamDiffCore

/// A limit on tags that a keyspace has nearly reached, with the channels that an operator may want to remove.
///
/// Nothing removes them unasked, because a channel that looks idle may be read by a mirror or a weekly job.
package struct TagShortage: Sendable {
  /// Ranking reads the moves of each.
  private static let maximumSuspects: Int = 48
  private static let namedChannels: Int = 8

  package let limit: TagTable.Limit
  package let usage: Int
  /// The tags whose positions `rank` needs.
  package let suspects: [VersionTag]
  /// The longest-idle channels first, with the time of their last moves in seconds since 1970.
  package private(set) var idle: [(channel: VersionTag, since: UInt64)] = []

  /// - Parameter channels: those of the job, which stay in any case.
  init(of limit: TagTable.Limit, in table: TagTable, besides channels: [VersionTag]) {
    self.limit = limit
    usage = table.usage(of: limit)
    let kept = Set((channels + [.stable]).map(\.description))
    suspects = Array(table.tags(filling: limit, besides: kept).prefix(Self.maximumSuspects))
  }

  /// A channel for which a machine reports is not idle. A tag that has never moved is the name of a release, and counts only
  /// if there is no channel to remove.
  package mutating func rank(_ positions: [ChannelPosition], by status: RolloutStatus) {
    let followed = Set(status.groups.filter { $0.counts.total > $0.counts[.silent] }.map(\.position.channel))
    let unused = positions.filter { !followed.contains($0.channel.description) }
    let channels = unused.filter { !$0.moves.isEmpty }
    let order = suspects
    let ranked = (channels.isEmpty ? unused : channels).compactMap { position in
      position.current.map {
        (position.moves.first?.time ?? $0.created, order.firstIndex(of: position.channel) ?? 0)
      }
    }
    idle = ranked.sorted(by: <).prefix(Self.namedChannels).map { (order[$0.1], $0.0) }
  }

  /// Completes "the keyspace is near a limit: ".
  package var text: String {
    guard case .tags(let number) = limit else {
      return "its channels and tags hold \(usage) of at most \(limit.maximum) versions"
    }
    return "v\(number) has \(usage) of at most \(limit.maximum) tags"
  }

  package var wayOut: WayOut? {
    idle.isEmpty ? nil : WayOut("To remove the longest-idle channels", .untag(idle.map(\.channel)))
  }
}

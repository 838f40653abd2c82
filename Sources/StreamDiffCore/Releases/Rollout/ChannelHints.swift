/// Decides when to tell a user that a version or a destination is not on the expected channel.
///
/// A channel is a tag that has been set with `--move`, a tag that a machine pulls, or `stable`. Any other tag is only the
/// name of a release.
package enum ChannelHints {
  /// The most channels that a hint names.
  package static let listed: Int = 4
  static let usualChannel: String = "stable"

  /// The channels that a pushed version has missed. If it is on another channel, only `stable` counts.
  /// - Parameters:
  ///   - own: the version's tags.
  ///   - tags: the keyspace's tags before the push, and whether each has a recorded move.
  package static func missed(byVersionWith own: [VersionTag], among tags: [VersionTag: Bool]) -> [VersionTag]
  {
    func isChannel(_ tag: VersionTag) -> Bool {
      guard ChannelMark(tag.description) == nil else { return false }
      return tags[tag] == true || tag.description == usualChannel
    }
    guard own.contains(where: isChannel) else {
      return Array(tags.keys.filter(isChannel).sorted().prefix(listed))
    }
    return own.contains(.stable) || tags[.stable] == nil ? [] : [.stable]
  }

  /// Whether a status should say that the newest version is on no channel. It does not after a rollback from that version,
  /// or if all machines pull the newest version anyway.
  /// - Parameter pulled: the channels in the machines' reports, where "" stands for the newest version.
  package static func lacksChannel(_ newest: VersionLog.Version, hasMovedTag: Bool, pulled: Set<String>)
    -> Bool
  {
    guard !hasMovedTag, newest.formerTags.isEmpty, pulled != [""] else { return false }
    return !newest.tags.contains { $0 == usualChannel || pulled.contains($0) }
  }

  /// The warning for a pull of the tag `current` into a destination that followed `former`; `nil` if none is due.
  package static func warning(
    for destination: String, from former: VersionTag?, to current: VersionTag?, isDeployment: Bool
  )
    -> String?
  {
    guard let former, former != current else { return nil }
    let remedy =
      isDeployment ? "a deploy with :\(former) after the keyspace, and without --at," : "--at \(former)"
    return "\(destination) followed channel \(former) before, but this pull "
      + (current.map { "takes \($0)" } ?? "names no channel: \(remedy) returns to it")
  }
}

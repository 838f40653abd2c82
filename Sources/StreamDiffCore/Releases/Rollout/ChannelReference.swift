/// A keyspace and one of its tags, which users write as `NAME[:CHANNEL]`.
package struct ChannelReference: Hashable, Sendable, CustomStringConvertible {
  package struct Fault: Error, Hashable, Sendable, CustomStringConvertible {
    package let description: String
  }

  package let keyspace: KeyspaceName
  package var channel: VersionTag

  package init(_ channel: VersionTag, of keyspace: KeyspaceName) {
    self.keyspace = keyspace
    self.channel = channel
  }

  package init(_ text: String, defaultChannel: VersionTag = .stable) throws(Fault) {
    let parts = text.split(separator: ":", maxSplits: 1, omittingEmptySubsequences: false).map(String.init)
    // "." and ".." are valid names of keyspaces, but here they are paths in the wrong position.
    guard !["", ".", ".."].contains(parts[0]), let keyspace = KeyspaceName(parts[0]) else {
      throw Fault(description: "NAME is 1 to 128 of A-Z a-z 0-9 . _ -, and not a path")
    }
    let name = parts.count > 1 ? parts[1] : defaultChannel.description
    guard let channel = VersionTag(name) else { throw Fault(description: VersionTag.fault(of: name)) }
    self.keyspace = keyspace
    self.channel = channel
  }

  package var description: String {
    channel == .stable ? "\(keyspace)" : "\(keyspace):\(channel)"
  }
}

extension RolloutStatus {
  /// The channels that machines follow, unless `channel` is among them. Its name may then be mistyped.
  package func followedChannels(insteadOf channel: VersionTag) -> [String] {
    let followed = Set(groups.map(\.position.channel)).subtracting([""])
    return followed.contains(channel.description) ? [] : Array(followed.sorted().prefix(ChannelHints.listed))
  }
}

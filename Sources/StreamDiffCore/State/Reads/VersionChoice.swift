/// The version that a reader asks for.
package enum VersionChoice: Hashable, Sendable {
  /// The reader names none, and `DefaultVersion` decides.
  case unnamed
  /// The latest version, even if it is on no channel or was rolled back. Without versions, the present content.
  case newest
  case named(VersionSelector)

  /// No tag begins with "@".
  package static let newestName: String = "@newest"

  /// - Returns: `nil` unless the text is absent, `@newest`, a version such as `v12`, or a tag.
  package init?(_ text: String?) {
    switch text {
    case nil:
      self = .unnamed
    case Self.newestName?:
      self = .newest
    case let name?:
      guard let selector = VersionSelector(name) else { return nil }
      self = .named(selector)
    }
  }
}

/// What a reader gets that names no version. The rule is the same for a keyspace, a snapshot, an export and a repository.
package enum DefaultVersion: Hashable, Sendable {
  /// The version of the channel `stable`.
  case stable
  /// The newest version, because the source has never had that channel.
  case newest
  /// Nothing, because the channel was removed. A command refuses, and a machine waits.
  case removed

  package init(hasStable: Bool, wasStableRemoved: Bool) {
    if hasStable {
      self = .stable
    } else if wasStableRemoved {
      self = .removed
    } else {
      self = .newest
    }
  }

  /// The message for `removed`.
  /// - Parameter source: such as "keyspace site" or "keyspace site in snapshot 12".
  /// - Parameter newest: how this reader asks for the newest version.
  package static func refusal(of source: String, newest: String = "--at \(VersionChoice.newestName)")
    -> String
  {
    "the channel stable of \(source) was removed, so a reader must name a version or a channel; "
      + "\(newest) reads the newest version, which may have been withdrawn"
  }
}

package import StreamDiffCore
import StreamDiffFiles

extension RepositoryHead {
  /// How a user names a version.
  package enum Selector: Hashable, Sendable {
    case latest
    case number(UInt64)
    /// The newest version made at or before these Unix seconds.
    case time(UInt64)
    /// `init` never returns one, because some tags look like dates.
    case tag(VersionTag)

    /// - Parameter text: `12`, `v12`, or a time as in RFC 3339. The seconds, the zone or the whole time of day may be
    ///   missing; the defaults are zero and UTC.
    package init?(_ text: String) {
      if let number = TimeText.digits(text.utf8.dropFirst(text.hasPrefix("v") ? 1 : 0)) {
        self = .number(UInt64(number))
      } else if let time = TimeText.seconds(Array(text.utf8)) {
        self = .time(time)
      } else {
        return nil
      }
    }
  }

  /// Also finds a version that a prune has removed, during its grace period.
  package func version(_ selector: Selector) throws(RepositoryError) -> Version {
    let versions =
      retired.isEmpty ? versions : (versions + retired.map(\.version)).sorted { $0.number < $1.number }
    guard let oldest = versions.first, let newest = self.versions.last else {
      throw RepositoryError(
        .notFound, "the repository has no version yet: `streamdiff repo backup` or `push --repo` adds one")
    }
    switch selector {
    case .latest: return newest
    case .tag(let name):
      guard let tag = tag(named: name) else { throw RepositoryError(missingTag: name) }
      return try version(.number(tag.version))
    case .number(let number):
      if let version = versions.first(where: { $0.number == number }) { return version }
      let fate = (1..<nextVersion).contains(number) ? "has been pruned" : "does not exist"
      throw RepositoryError(
        .notFound,
        "version \(number) \(fate); the newest is \(newest.number), and `streamdiff repo log` lists all")
    case .time(let time):
      if let version = versions.last(where: { $0.time <= time }) { return version }
      throw RepositoryError(
        .notFound,
        "the repository has no version from \(readable(unixTime: time)) or earlier; "
          + "the oldest is from \(readable(unixTime: oldest.time))")
    }
  }
}

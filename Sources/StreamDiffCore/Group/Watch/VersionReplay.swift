/// What a watcher of a versioned keyspace must be told to get from a log index to the head.
///
/// Each version is one collapsed update, and a running push shows nothing. Resuming needs no log, but the keyspace must
/// still have the watcher's version and the next one.
package struct VersionReplay: Hashable, Sendable {
  /// One collapsed update.
  package struct Step: Hashable, Sendable {
    /// The version that the watcher has; `nil` if it has no entries.
    package var old: VersionNumber?
    package var new: VersionRecord

    package init(from old: VersionNumber?, to new: VersionRecord) {
      self.old = old
      self.new = new
    }
  }

  /// The entry that made the keyspace versioned, if the watcher is from before it. The log has the changes up to there.
  package let logEnd: LogIndex?
  /// The version that has the content at `logEnd`; `nil` if the keyspace was empty then.
  package let adopted: VersionRecord?
  /// One for each retained version that the watcher lacks, oldest first.
  package let steps: [Step]

  /// - Parameters:
  ///   - since: the entry that made the keyspace versioned.
  ///   - versions: the retained ones, oldest first.
  /// - Returns: `nil` if the version that was the head at `index`, or the next one, was forgotten.
  package init?(after index: LogIndex, since: LogIndex, in versions: [VersionRecord]) {
    var missing = versions.drop { $0.index <= index }
    var known = versions.last { $0.index <= index }
    // The watcher may have some or all changes of a forgotten version between the two.
    if let next = missing.first, next.number != known?.number.next ?? .first { return nil }
    logEnd = index < since ? since : nil
    adopted = missing.first?.isAdopted == true ? missing.removeFirst() : nil
    known = adopted ?? known
    steps = missing.map { version in
      defer { known = version }
      return Step(from: known?.number, to: version)
    }
  }
}

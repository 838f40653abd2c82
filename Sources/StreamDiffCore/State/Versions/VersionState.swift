/// What a push is about to write. Another push resumes an abandoned draft only if its identity is the same. Otherwise
/// `--no-delete` or `--exclude` would publish what the abandoned push left.
public struct DraftIdentity: Hashable, Sendable {
  /// The root of the source.
  public var root: Digest
  /// A digest of all options that select what the push writes and deletes.
  public var filters: Digest

  public init(root: Digest, filters: Digest) {
    self.root = root
    self.filters = filters
  }

  /// - Parameter options: any unambiguous encoding of the options.
  package init(root: Digest, options: [UInt8]) {
    var hasher = SHA256()
    self.init(root: root, filters: EntryDigest.of(key: [0], value: options, using: &hasher))
  }
}

/// The unpublished changes of a push. The push may have ended; `KeyspaceWriter` tells whether it is still running.
package struct Draft: Hashable, Sendable {
  package var identity: DraftIdentity
  package var session: SessionID
  /// The log entry at which the session began or resumed the draft.
  package var fence: LogIndex
  /// See `KeyspaceWriter.name`.
  package var writer: String
}

/// Work that the leader does in bounded steps. No push can begin until it is done.
package struct VersionJob: Hashable, Sendable {
  package enum Goal: Hashable, Sendable {
    /// Publishes the existing content as the first version.
    case adopt(VersionNote)
    /// Restores the head's entries.
    case discard
    /// Restores the entries of an old version, and publishes them as a new one.
    case revert(to: VersionNumber, VersionNote)
  }

  /// The log entry that started the job.
  package var id: LogIndex
  package var goal: Goal
  /// The key at which the next step starts; `nil` once the entries are final and the job needs their root.
  package var cursor: [UInt8]?
}

/// The replicated state of a versioned keyspace, apart from its version records and undo records.
package struct VersionState: Hashable, Sendable {
  /// How far the layer of a forgotten version has been removed.
  package struct Sweep: Hashable, Sendable {
    package var layer: VersionNumber
    package var cursor: [UInt8]
  }

  /// The log entry that made the keyspace versioned.
  package var since: LogIndex
  /// How many of the newest versions are retained.
  package var keep = VersionLimits.defaultKeep
  /// The retained versions, in ascending order.
  package var retained: [VersionNumber] = []
  /// Forgotten versions whose layers still have records, in ascending order. Reads of older versions need them.
  package var forgotten: [VersionNumber] = []
  package var sweep: Sweep?
  package var draft: Draft?
  package var job: VersionJob?

  package init(since: LogIndex) { self.since = since }

  /// The newest version; `nil` before the first one is published.
  package var head: VersionNumber? { retained.last }

  /// Whether the keyspace is new and has no version yet. Readers then treat it as missing.
  package var isUnpublished: Bool {
    if case .adopt = job?.goal { false } else { head == nil }
  }

  /// Whether the stored entries may differ from those that readers see.
  package var hasUnpublishedChanges: Bool {
    switch job?.goal {
    case .discard, .revert: true
    case .adopt, nil: draft != nil
    }
  }

  /// Whether a push or a revert can begin, or has to wait for the leader.
  package var acceptsDraft: Bool { job == nil && retained.count + forgotten.count < VersionLimits.layers }

  /// The layers that a read of a version searches, in order. The first one that has a key wins.
  package func layers(from version: VersionNumber) -> [VersionNumber] {
    (retained + forgotten).filter { $0 >= version }.sorted()
  }

  /// The layers that have records, in ascending order.
  package var allLayers: [VersionNumber] { (retained + forgotten).sorted() }

  /// Where the next step of some work reads its undo records; `nil` if there is no such work.
  package func nextRecords(of work: VersionCommand.Work) -> (layers: [VersionNumber], cursor: [UInt8])? {
    guard let head else { return nil }
    switch (work, job?.goal, job?.cursor) {
    case (.discard, .discard?, let cursor?): return ([head], cursor)
    case (.revert, .revert(let target, _)?, let cursor?):
      return (layers(from: target).filter { $0 < head }, cursor)
    case (.forget, _, _):
      // A forgotten layer gains no records, so nothing is left before the cursor.
      return forgotten.first.map { layer in
        ([layer], sweep.flatMap { $0.layer == layer ? $0.cursor : nil } ?? [])
      }
    case (.discard, _, _), (.revert, _, _): return nil
    }
  }

  /// What the leader has to do next, apart from finishing a job. A job comes first, since a client may wait for it.
  package var pendingWork: VersionCommand.Work? {
    switch job?.goal {
    case .discard: .discard
    case .revert where job?.cursor != nil: .revert
    case .revert, .adopt, nil: forgotten.isEmpty ? nil : .forget
    }
  }
}

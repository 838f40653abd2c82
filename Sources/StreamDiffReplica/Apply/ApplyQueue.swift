import DequeModule
import StreamDiffCore
import StreamDiffStorage

/// A committed entry on its way to the state. A class for the same reason as `Proposal`.
final class CommittedEntry: Sendable {
  let id: EntryID
  let command: Command
  /// Size of the encoded command.
  let bytes: Int
  /// `nil` where nobody waits for the result: its proposer belonged to another process or term.
  let completion: ProposalCompletion?
  /// Whether it changes entries outside a push or a mirror. Only the state machine and watchers look into such a command.
  let isPlainWrite: Bool
  /// Whether its proposer wants positions within its batch, which takes the state directly before it.
  let isOfStream: Bool
  /// Where the log has the command's pieces.
  let places: PlacedPieces?

  init(id: EntryID, command: consuming Command, encoded: EncodedCommand, completion: ProposalCompletion?) {
    self.id = id
    self.command = command
    bytes = encoded.count
    places = encoded.places
    self.completion = completion
    if case .operations(let batch) = self.command {
      isPlainWrite = batch.fence == .zero && batch.operations.count > 0 && batch.mirrorPosition == nil
      isOfStream = batch.patchEnds != nil
    } else {
      isPlainWrite = false
      isOfStream = false
    }
  }

  /// Whether somebody needs the state at exactly this entry.
  var wantsView: Bool {
    switch command {
    case .seal: true
    case .mark: true
    default: SnapshotMark(command) != nil
    }
  }
}

/// Committed entries on their way to the state. The node bounds their bytes.
final class ApplyQueue: Sendable {
  enum Work: Sendable {
    /// Consecutive entries, for one batch.
    case entries([CommittedEntry])
    /// Why the next entry cannot be applied.
    case obstacle(StorageError)
    case finished
  }

  private struct Content: Sendable {
    var entries: Deque<CommittedEntry> = []
    var obstacle: StorageError?
    var isClosed = false
  }

  private let limits: ReplicaLimits
  private let mailbox: Mailbox<Content>

  init(limits: ReplicaLimits, call: @escaping @Sendable () -> Void) {
    self.limits = limits
    mailbox = Mailbox(Content(), call: call)
  }

  func append(_ entries: [CommittedEntry]) { mailbox.add { $0.entries.append(contentsOf: entries) } }

  /// Ends the applying after what is queued.
  func stop(at obstacle: StorageError) { mailbox.add { $0.obstacle = obstacle } }

  /// Nothing follows; what is queued is still taken.
  func close() { mailbox.add { $0.isClosed = true } }

  /// A batch ends with the first entry that wants a view, which must show the state at that entry's index. An entry of a
  /// stream is a batch of its own.
  /// - Returns: `nil` when there is no work now.
  func take() -> Work? {
    mailbox.take { content in
      guard !content.entries.isEmpty else {
        if let obstacle = content.obstacle.take() { return .obstacle(obstacle) }
        return content.isClosed ? .finished : nil
      }
      var batch: [CommittedEntry] = []
      batch.reserveCapacity(min(content.entries.count, limits.batchEntries))
      var bytes = 0
      while !content.entries.isEmpty, batch.count < limits.batchEntries {
        bytes += content.entries[0].bytes
        guard batch.isEmpty || bytes <= limits.batchBytes && !content.entries[0].isOfStream else { break }
        let next = content.entries.removeFirst()
        let isLast = next.isOfStream || !next.isPlainWrite && next.wantsView
        batch.append(next)
        if isLast { break }
      }
      return .entries(batch)
    }
  }
}

extension StateStoreTransaction {
  /// Whether the batch has to be committed between two consecutive commands.
  func mustCommit(between previous: Command, and next: Command) -> Bool {
    switch (previous, next) {
    // See `StateTransaction`. Watchers also get the state at exactly each new version.
    case (.version, _), (_, .version): true
    // The size of a draft's entries does not tell how many old bytes they copy.
    case (.draft, _): byteCount >= VersionLimits.copiedBytes
    default: false
    }
  }
}

import StreamDiffCore
import StreamDiffStorage

/// The forms in which operations wait for the log.
extension ReplicaSink {
  struct Run: Sendable {
    let operations: OperationRun
    let done: Done
    /// `nil` unless the run may wait for further ones.
    let arrival: BatchFill.Arrival?
    let sharesSync: Bool
    var bytes: Int { operations.operations.bytes.count }
  }

  /// The runs of one command.
  struct Gathered: Sendable {
    let runs: [Run]
    /// Writes their pieces to a pack; `nil` without packs.
    var placing: Task<(OperationBatch, PlacedPieces?), Never>?
    var shared: SharedSync?
    var bytes: Int { runs.reduce(0) { $0 + $1.bytes } }
  }
}

extension Hello {
  /// The keyspace whose roles and rules apply to the session: `NAME` for `NAME@deadlines`.
  var governingKeyspace: KeyspaceName { keyspace.deadlinesOwner ?? keyspace }
}

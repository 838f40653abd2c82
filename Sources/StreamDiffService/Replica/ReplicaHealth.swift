import StreamDiffReplica

/// What a replica can still do. If it has several problems, the most severe one counts. A full disk is not among them,
/// because it passes without a repair or a restart.
enum ReplicaHealth: Sendable {
  case healthy
  /// Applies no more entries in this process. Its state stays readable, but falls behind the group's.
  case halted(ReplicaError)
  /// Votes and keeps the log, but serves no client until its state has been repaired.
  case withdrawn(ReplicaError)
  /// Has stopped for the rest of this process.
  case failed(ReplicaError)

  init(_ status: ReplicaStatus) {
    if let reason = status.failure {
      self = .failed(reason)
    } else if let reason = status.withdrawal {
      self = .withdrawn(reason)
    } else {
      self = status.halt.map { .halted($0) } ?? .healthy
    }
  }

  /// Why the replica does not keep a correct, current state; `nil` if it is healthy.
  var problem: ReplicaError? {
    switch self {
    case .healthy: nil
    case .halted(let reason), .withdrawn(let reason), .failed(let reason): reason
    }
  }

  /// Why the state must not be read; `nil` if it may be, even though it may be stale.
  var readRefusal: ReplicaError? {
    switch self {
    case .healthy, .halted: nil
    case .withdrawn(let reason), .failed(let reason): reason
    }
  }

  var isWithdrawn: Bool { if case .withdrawn = self { true } else { false } }
  var hasFailed: Bool { if case .failed = self { true } else { false } }
}

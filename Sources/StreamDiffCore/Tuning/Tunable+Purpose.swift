extension Tunable {
  /// What it sets, in a few words for a table.
  package var purpose: String {
    switch self {
    case .policy: "how a sender adapts"
    case .chunkMin: "smallest chunk"
    case .chunkMax: "largest chunk"
    case .chunk: "chunk size of policy fixed"
    case .codec: "compression"
    case .level: "zstd level of policy fixed"
    case .levelMin: "lowest zstd level"
    case .levelMax: "highest zstd level"
    case .window: "period for measuring loss and rates"
    case .growth: "how fast policy threshold enlarges chunks"
    case .backoff: "how fast policy threshold shrinks chunks"
    case .rttThreshold: "round trip at which policy threshold backs off"
    case .lossThreshold: "loss at which policy threshold backs off"
    case .inflightMax: "unacknowledged data of a session"
    case .rateMax: "sending rate of each session"
    case .congestion: "the kernel's congestion control"
    case .delta: "when to send differences and patches"
    case .serverRateMax: "sending rate to all clients together"
    case .logKeep: "log kept for members that lag"
    case .snapshotProfile: "preset for automatic snapshots"
    case .snapshotEntries: "log entries that trigger a snapshot"
    case .snapshotUnflushed: "unflushed writes that trigger a snapshot"
    case .snapshotGap: "unapplied entries that postpone a snapshot"
    case .snapshotInterval: "least time between automatic snapshots"
    case .snapshotKeep: "automatic snapshots to keep"
    case .snapshotBudget: "disk space for automatic snapshots"
    case .degradedLatency: "round trip at which this member is degraded"
    case .degradedLoss: "loss at which this member is degraded"
    }
  }
}

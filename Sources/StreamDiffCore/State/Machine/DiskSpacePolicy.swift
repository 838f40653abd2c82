/// Decides from the free disk space whether a replica accepts writes. Accepted writes must still be logged and
/// flushed, so the replica becomes read-only before the disk is full. It accepts writes again when an eighth more
/// than the required space is free: this hysteresis prevents frequent changes.
///
/// In a group, a write needs the space on the leader and on a quorum. `DiskSpaceMonitor` computes what is owed.
public struct DiskSpacePolicy: Hashable, Sendable {
  /// The state of the disk, in bytes.
  public struct Reading: Hashable, Sendable {
    public var total: UInt64
    public var available: UInt64
    /// Space that accepted writes may still need.
    public var owed: UInt64

    public init(total: UInt64, available: UInt64, owed: UInt64) {
      (self.total, self.available, self.owed) = (total, available, owed)
    }
  }

  /// The free bytes that an operator requires for writes. `Reading.owed` applies where it is more. `nil` requires
  /// `standard` beyond what is owed.
  public let floor: UInt64?
  public private(set) var isReadOnly = false

  public init(_ floor: UInt64? = nil) { self.floor = floor }

  /// 5 % of a small disk; on a large one 256 MiB, which a busy minute may need.
  public static func standard(total: UInt64) -> UInt64 { min(256 << 20, total / 20) }

  /// The free bytes that writes require.
  public func needed(_ reading: Reading) -> UInt64 {
    if let floor { return max(floor, reading.owed) }
    let needed = Self.standard(total: reading.total).addingReportingOverflow(reading.owed)
    return needed.overflow ? .max : needed.partialValue
  }

  /// - Returns: whether `isReadOnly` changed.
  public mutating func take(_ reading: Reading) -> Bool {
    let needed = needed(reading)
    let isTooLittle = reading.available < needed
    let isEnough = reading.available >= needed && reading.available - needed >= needed / 8
    guard isReadOnly ? isEnough : isTooLittle else { return false }
    isReadOnly.toggle()
    return true
  }
}

/// What a log entry asks of the disk. A disk that fills up refuses the greatest demand first.
package enum SpaceDemand: Comparable, Sendable {
  /// A small entry that keeps the group running.
  case upkeep
  /// A deletion, an entry that has to precede one, or a refresh that prevents one.
  case deletion
  /// Data that the leader has already logged. A follower that refuses it cannot receive the deletions behind it.
  case replication
  /// Data from a client.
  case newData
}

extension DiskSpacePolicy {
  /// The greatest demand that the disk accepts. Call it after `take`.
  /// - Parameters:
  ///   - reserve: space for the next log segment and the next flush.
  ///   - compaction: space for one compaction.
  package func acceptedDemand(_ reading: Reading, reserve: UInt64, compaction: UInt64) -> SpaceDemand {
    guard isReadOnly else { return .newData }
    guard reading.available >= reserve else { return .upkeep }
    let replicationFloor = max(needed(reading) - reading.owed, reserve + compaction)
    return reading.available >= replicationFloor ? .replication : .deletion
  }
}

extension Command {
  /// The demand of the command when it is proposed.
  package var spaceDemand: SpaceDemand {
    switch self {
    case .operations where SnapshotMark(self) != nil: .upkeep
    case .operations(let batch):
      batch.operations.contains { $0.kind == .put } && !batch.isRefresh ? .newData : .deletion
    case .migration(let step):
      step.batch.map { $0.operations.contains { $0.kind == .put } ? .newData : .deletion } ?? .upkeep
    // Without its proof, a migration could neither forward calls nor leave a full group.
    case .control(let update) where update.value.flatMap({ StoreProof(decoding: $0) }) != nil: .upkeep
    // A deletion in a draft saves the old value.
    case .createKeyspace, .draft: .newData
    case .version(let command): command.spaceDemand
    // A leader serves nothing until the first entry of its term is committed.
    case .openSession(let opening) where Epoch.isOpened(by: opening): .upkeep
    case .featureLevel, .dropKeyspace, .control, .openSession: .deletion
    case .noop, .expireSessions, .leave, .seal, .members, .mark, .verdict: .upkeep
    }
  }
}

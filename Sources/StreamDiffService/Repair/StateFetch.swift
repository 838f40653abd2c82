import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

/// Fetches a copy of its group's state for a replica that needs one.
///
/// Whoever dies, and whenever, comparing again is all that it takes to go on.
struct StateFetch: Sendable {
  private static let pause = Duration.seconds(1)

  let replica: Replica
  let pool: ReadPool
  let dialer: Dialer
  let counters: ServiceCounters
  let logger: Logger

  /// Tries until there is a whole copy on disk.
  /// - Returns: what the log has to say so that it takes the place of the replica's state.
  func run() async throws(CancellationError) -> StateRecord {
    var said: String?
    while true {
      do {
        defer { replica.keepLog(behind: nil) }
        return try await fetch()
      } catch {
        if Task.isCancelled { throw CancellationError() }
        let reason = ClientFailure(error).detail
        if said != reason { logger.notice("no copy of the group's state yet: \(reason)") }
        said = reason
      }
      do { try await Task.sleep(for: Self.pause) } catch { throw CancellationError() }
    }
  }

  private func fetch() async throws -> StateRecord {
    let began = ContinuousClock.now
    let (own, leader) = (replica.raft.id, replica.raft.leader)
    guard leader != .none, leader != own, let members = replica.members, let first = members[leader] else {
      throw ClientFailure(.unreachable, "no other replica leads the group")
    }
    let record = replica.state
    let attempt = CopyAttempt(
      path: replica.copyPath, former: replica.store, isTrusted: record.condition == .leftBehind, pool: pool,
      checkSpace: { [replica] in try replica.checkSpace() },
      begins: { [replica] in replica.keepLog(behind: $0) })
    let copy = try await attempt.run(
      leader: first, others: members.members.filter { $0.node != own && $0.node != leader }, dialer: dialer)
    logger.notice(
      "a whole copy of the group's state takes the place of this replica's own",
      metadata: [
        "entry": "\(copy.target.root.entry.index.rawValue)", "changes": "\(copy.changes)",
        "bytes received": "\(copy.received)", "bytes sent": "\(copy.sent)",
        "time": "\(began.duration(to: .now))",
      ])
    counters.copies.add(1)
    counters.copyBytes.add(Int(copy.received + copy.sent))
    return StateRecord(
      number: record.number + 1, base: copy.target.root.entry, isUnjudged: copy.target.isUnjudged)
  }
}

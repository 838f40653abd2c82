import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport

extension Replica {
  /// How long a reopening waits for calls of `push --repair`, which would lose their results.
  private static let healingTimeout: Duration = .seconds(60)
  /// A halted replica tries its entry again every second.
  private static let resumeTimeout: Duration = .seconds(2)

  /// Whether no other member is known to be whole.
  var isLastCopy: Bool { parts.status.repair.isLastCopy }

  /// Whether the state has withdrawn only for bytes that it cannot read.
  var canBeHealed: Bool { health.isWithdrawn && parts.status.repair.cause == .unreadable }

  /// What a repair can expect. Without a leader, a member keeps waiting for one unless an operator has healed it.
  var otherCopies: OtherCopies {
    let others = parts.status.repair.otherCopies
    return others == .unknown && healings.withLock(\.hasEnded) ? .unusable : others
  }

  /// The configuration with which the same state opens again, so that its alarms stay.
  var nextConfiguration: ReplicaConfiguration {
    var next = configuration
    let known = store.knownDamage
    (next.dropsBeforeReplay, next.returnsToService) = (nil, false)
    next.earlierDamage = known.isEmpty && parts.status.alarm == nil ? nil : known
    return next
  }

  /// Notes an error if it is damage. Blocks briefly in that case.
  /// - Returns: the error, with the versions that the damage affects.
  func noting(_ error: any Error) -> any Error {
    let named = store.namingVersions(in: error)
    noteDamage(named)
    return named
  }

  /// Advances a search on a thread of `pool`.
  func readPart(of search: inout DamageSearch, on pool: ReadPool) async throws -> [DamagedValue] {
    try Task.checkCancellation()
    let found: [DamagedValue]
    (search, found) = try await pool.run { [search] in
      var next = search
      let found = try next.read(self.view())
      return (next, found)
    }
    return found
  }

  /// - Returns: `nil` if a copy of another member's state has to take the place of this one's.
  func untilReopeningIsNeeded() async throws(CancellationError) -> Reopening? {
    let status = parts.status
    let needsCopy = try await status.state.waitUnlessCancelled { state -> Bool? in
      state.needsCopy || status.repair.reopening != nil ? state.needsCopy : nil
    }
    return needsCopy ? nil : status.repair.reopening
  }

  /// Runs `body` before any reopening.
  func healing(_ body: () async throws -> Void) async throws {
    healings.update { $0.running += 1 }
    defer { healings.update { $0 = ($0.running - 1, true) } }
    try await body()
  }

  /// Gives a halted replica the time to notice healed bytes. It then asks clients to try again, instead of refusing them.
  func untilHaltIsRetried() async {
    guard case .halted = health else { return }
    _ = try? await withDeadline(.now + Self.resumeTimeout) { try await self.untilReopeningIsNeeded() }
  }

  func untilHealingsEnd() async throws {
    _ = try await withDeadline(.now + Self.healingTimeout) { [healings] in
      try await healings.waitUnlessCancelled { $0.running == 0 ? true : nil }
    }
  }
}

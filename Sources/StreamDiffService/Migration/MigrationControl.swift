import Logging
import StreamDiffCore
import StreamDiffStorage
import StreamDiffStores
import StreamDiffWire

/// `migrate status`, `cutover`, `rollback` and `finish` on the leader.
///
/// `finish` commits a `claim`, which ends a running cutover. If the switch came first, `finish` has checked the wrong
/// owner, and stops with an error.
struct MigrationControl {
  let host: MigrationHost
  let keyspace: MigratingKeyspace
  let request: MigrationRequest
  let snapshots: SnapshotKeeper

  private var progress: MigrationProgress? { host.coordinator(of: keyspace.name)?.progress }

  func status() async throws -> MigrationStatus {
    let record = try keyspace.existingRecord()
    let strays = StrayKeyspace(of: keyspace)
    var status = host.status(of: keyspace.name, record)
    status.strays = try await host.environment.pool.run { try strays.list() }
    if !status.strays.isEmpty {
      status.notes.append("Keyspace \(strays.name) keeps the strays. Review them, then drop it.")
    }
    if let advice = adviceForUnfencedStore(record) { status.notes.append("\(advice).") }
    if record.phase == .suspended {
      status.notes += try await keyspace.notesOnDeletions(record, snapshots)
      status.notes.append(
        record.owner == .store
          ? "Repeat `streamdiff migrate start` to follow the store again, or keep the group's copy with `streamdiff migrate rollback --accept-loss`."
          : "Repeat `streamdiff migrate start` to copy the group's data to the store, or run `streamdiff migrate finish`."
      )
    }
    return status
  }

  func cutover() async throws -> MigrationStatus {
    try await changeOwner(to: runningRecord().plan.origin.other)
  }

  func rollback() async throws -> MigrationStatus {
    let record = try runningRecord()
    guard request.acceptsLoss, record.owner == .store, try await isStoreLost(record) else {
      return try await changeOwner(to: record.plan.origin)
    }
    // The lag includes the time since copying stopped, in which the store may have acknowledged writes.
    var lag = Duration.zero
    if let progress, progress.current.hasCompletedRound {
      lag = progress.status(of: record).lag
    }
    try await host.paused(keyspace.name) {
      try await keyspace.commit(.suspend(.storeAbandoned), epoch: runningRecord().epoch)
    }
    let loss =
      "Writes that had not been copied from the store are lost. "
      + (record.stage == .copy
        ? "The first copy was not complete."
        : lag == .zero
          ? "This leader does not know the last lag."
          : "The last known lag was \(CutoverEvidence.text(lag)).")
    keyspace.log(.warning, "the group took ownership. \(loss)")
    var status = try await status()
    status.notes.insert(loss, at: 0)
    return status
  }

  private func isStoreLost(_ record: MigrationRecord) async throws -> Bool {
    if record.suspension != nil { return true }
    if try await catchUpWithUnfencedStore(record) { return true }
    let hasCaughtUp = (try? await progress?.catchUp()) == true
    if await writeRefusal(of: record) != nil { return true }
    if hasCaughtUp { return false }
    // The copier may be about to suspend the migration, or only be busy with a full pass.
    try? await Task.sleep(for: .seconds(1))
    if keyspace.record?.suspension != nil { return true }
    return (try? await host.environment.withStore(record.plan) { try await $0.preflight() }) == nil
  }

  private func changeOwner(to side: MigrationSide) async throws -> MigrationStatus {
    let record = try runningRecord()
    var warnings: [String] = []
    if record.owner != side, let progress {
      if let advice = adviceForUnfencedStore(record) { throw GRPCStatus(.failedPrecondition, advice) }
      let last = progress.status(of: record)
      if last.problem != nil || last.lastAbort != nil, let refusal = await writeRefusal(of: record) {
        throw GRPCStatus(
          .failedPrecondition,
          "\(refusal): repair that, or keep the group's copy with `streamdiff migrate rollback --accept-loss`"
        )
      }
      progress.report { $0.limitsRequested(request.limits) }
      if progress.status(of: record).gates.allSatisfy(\.isOpen) {
        warnings = try await checkSpace(beforeSwitchTo: side)
        await progress.requestOwner(side)
      }
    }
    var status = try await status()
    status.notes += warnings
    return status
  }

  func finish() async throws -> MigrationStatus {
    if keyspace.record == nil, keyspace.replica.store.keyspace(named: keyspace.name) != nil {
      return MigrationStatus(of: keyspace.name)
    }
    let record = try keyspace.existingRecord()
    guard !record.isFinished else { return try await status() }
    if !request.isForced { try await checkFinish(record) }
    var status = try await status()
    status.phase = .finished
    status.problem = nil
    status.gates = []
    status.notes = try await StaleCopies(keyspace: keyspace, status: status).notes()
    try await host.paused(keyspace.name) {
      let epoch = try await keyspace.commit(.claim, epoch: runningRecord().epoch)
      if let obstacle = try keyspace.existingRecord().obstacleToFinish(checked: record) {
        throw GRPCStatus(.failedPrecondition, obstacle)
      }
      if try await !finishInStore(epoch: epoch) {
        if keyspace.record?.isFinished == false { try await keyspace.commit(.finish, epoch: epoch) }
        status.notes.append(
          "The store may still have keys that contain '!streamdiff-migration/' and the id \(record.id).")
      }
    }
    let journal = MigrationJournal(of: keyspace, record)
    do { try await journal.remove(using: host.environment.pool) } catch {
      status.notes.append("Keyspace \(journal.name) is no longer needed: drop it.")
    }
    if record.owner == .store {
      status.notes.append("`streamdiff drop \(keyspace.name)` removes the group's copy.")
      if record.plan.movesDeadlines {
        status.notes.append("Until then, the keys of that copy expire at the deadlines that they have now.")
      }
      let options = [("--skip", record.plan.skipped), ("--exclude", record.plan.excluded)].filter {
        !$1.isEmpty
      }
      if record.plan.origin == .group, !options.isEmpty {
        status.notes.append(
          "The store lacks the keys under \(options.map(\.0).joined(separator: " and ")): save them with `streamdiff pull` before the drop."
        )
      }
    }
    keyspace.log(.notice, "finished; the \(record.owner) owns the data")
    return status
  }

  /// Fences, finishes, and only then removes the guard key, whose absence would suspend a running migration.
  /// - Returns: whether all of that was done.
  private func finishInStore(epoch: LogIndex) async throws -> Bool {
    let record = try runningRecord()
    // A clone must not touch the store.
    guard record.usesStore, record.home.isContinued(by: host.environment.home) else { return false }
    do {
      return try await host.environment.withStore(record.plan) { store in
        try await StoreLink(fencing: store, record, epoch: epoch, in: keyspace).commit(.finish)
        return (try? await store.cleanUp()) != nil
      }
    } catch is StoreError where request.isForced {
      return false
    }
  }

  private func checkFinish(_ record: MigrationRecord) async throws {
    func refusal(_ reason: String) -> GRPCStatus {
      GRPCStatus(.failedPrecondition, "\(reason); --force finishes anyway")
    }
    if record.owner == .store {
      if let cause = record.suspension { throw refusal("the store would keep ownership, although \(cause)") }
      if let last = progress?.current.lastCall, keyspace.replica.now - last < request.limits.window {
        throw refusal(
          "a client used the keyspace, or the leader changed, \(CutoverEvidence.text(keyspace.replica.now - last)) ago: move all "
            + "clients to \(record.plan.store), and wait for the --window of \(TimeSpan(request.limits.window))"
        )
      }
    } else if record.suspension == nil, record.stage != .copy, try await progress?.catchUp() != true {
      throw refusal(
        "the store cannot be checked for direct writes: \(progress?.problem ?? "the leader is still reading it")"
      )
    }
    guard try await status().strays.isEmpty else {
      throw refusal(
        "keyspace \(StrayKeyspace(of: keyspace).name) holds direct writes to the store that were overwritten: review and drop it"
      )
    }
  }

  private func runningRecord() throws -> MigrationRecord {
    let record = try keyspace.existingRecord()
    guard !record.isFinished else {
      throw GRPCStatus(.failedPrecondition, "the migration of keyspace \(keyspace.name) is finished")
    }
    return record
  }
}

import Logging
import StreamDiffCore
import StreamDiffStorage
import StreamDiffStores
import StreamDiffFiles
import StreamDiffTransport
import Synchronization

/// Runs one migration for one term of leadership: epoch after epoch, and within each the copier and the shadow reader.
final class MigrationCoordinator: Sendable {
  private static let epochBackoff = Backoff(from: .milliseconds(25), to: .seconds(1))
  /// A new copier may begin with a pass over the store, so it does not follow a failed one sooner than this.
  private static let copyPause = Duration.seconds(1)
  private static let pollInterval = Duration.milliseconds(25)

  let progress: MigrationProgress
  let shadow: ShadowReader
  private let keyspace: MigratingKeyspace
  private let initial: MigrationRecord
  private let term: Term
  private let hasLostCopy = Atomic(false)

  init(_ keyspace: MigratingKeyspace, _ record: MigrationRecord) {
    self.keyspace = keyspace
    initial = record
    term = keyspace.replica.raft.term
    progress = MigrationProgress(keyspace, record)
    shadow = ShadowReader(keyspace, record.plan, progress)
  }

  /// The migration's record; `nil` once this coordinator is no longer the one to run it.
  var record: MigrationRecord? {
    guard keyspace.replica.raft.term == term, let record = keyspace.record, record.usesStore,
      record.id == initial.id,
      record.generation == initial.generation, record.plan == initial.plan
    else { return nil }
    return record
  }

  /// Runs until its task is cancelled or `record` is `nil`.
  func run() async {
    await ReadPool.onOwnThread {
      // The index outlives epochs, so that a pass after a gap can tell direct writes from the copy's lag.
      var index: StoreIndex?
      var backoff = Self.epochBackoff
      while !Task.isCancelled, let record {
        let start = ContinuousClock.now
        do { try await runEpoch(after: record, &index) } catch {
          if !Task.isCancelled { progress.failed(error) }
        }
        backoff.reset(ifAttemptLasted: start.duration(to: .now))
        try? await backoff.wait()
      }
    }
  }

  private func runEpoch(after previous: MigrationRecord, _ index: inout StoreIndex?) async throws {
    let epoch = try await keyspace.claim(after: previous.epoch)
    // A switch of the previous epoch may have come just before the claim.
    guard let record, record.epoch == epoch else { throw MigrationSuperseded() }
    do {
      guard record.home.isContinued(by: keyspace.environment.home) else {
        throw MigrationRecord.Suspension.clone
      }
      try await keyspace.environment.withStore(record.plan) { store in
        // `start` has just compared the two sides of a migration that it resumed.
        let isResumed =
          record.generation > 0 && record.stage == .copy && !hasLostCopy.load(ordering: .relaxed)
        if record.owner == .group, record.storeIdentity.isEmpty, !isResumed {
          try await keyspace.checkIsNotForeign(store, record, ledger: progress.ledger)
        }
        let link = try await StoreLink(
          fencing: store, record, epoch: epoch, after: epoch, in: keyspace)
        do { try await serve(link, &index) } catch let error as StoreError
          where error.isFailover && keyspace.record?.owner == .store
        {
          // The next epoch judges the new primaries.
          throw StoreError(.gap, error.detail)
        }
      }
    } catch let error as StoreError where error.code == .replaced && keyspace.record?.owner == .group {
      // The store was only a copy, and the next epoch fills it again.
      index = nil
      hasLostCopy.store(true, ordering: .relaxed)
      try await keyspace.commit(.identify(""), epoch: epoch)
      throw error
    } catch let error as StoreError where error.code == .replaced || error.code == .fenced {
      // If the later epoch is one of this group, the log refuses the suspension.
      try await suspend(error.code == .fenced ? .clone : .storeReplaced, epoch: epoch)
      throw error
    } catch let cause as MigrationRecord.Suspension {
      try await suspend(cause, epoch: epoch)
    }
  }

  private func suspend(_ cause: MigrationRecord.Suspension, epoch: LogIndex) async throws {
    try await keyspace.commit(.suspend(cause), epoch: epoch)
    keyspace.log(.error, "suspended, because \(cause); see `streamdiff migrate status`")
  }

  /// Offers the link to clients' calls until its epoch ends. They go on while the copier fails.
  private func serve(_ link: StoreLink, _ index: inout StoreIndex?) async throws {
    progress.link = link
    keyspace.environment.routesChanged()
    // Not child tasks, which would share the copier's thread.
    let helpers = [
      Task { await shadow.run(over: link) }, Task { await shadow.measureMemory() },
      Task { await link.removeReceiptsPeriodically() }, Task { await link.checkStorePeriodically() },
      Task { while (try? await Task.sleep(for: .seconds(1))) != nil { await recordIdentities(link) } },
    ]
    do {
      var nextAttempt = ContinuousClock.now
      while true {
        guard try link.check().suspension == nil, .now >= nextAttempt else {
          try await Task.sleep(for: Self.pollInterval)
          continue
        }
        do { try await copy(over: link, &index) } catch {
          link.note(error)
          if !Task.isCancelled { progress.failed(error) }
        }
        progress.stoppedFollowing()
        nextAttempt = .now + Self.copyPause
      }
    } catch {
      link.end(because: error)
      progress.link = nil
      await link.drain()
      for helper in helpers { helper.cancel() }
      for helper in helpers { await helper.value }
      await recordIdentities(link)
      throw error
    }
  }

  private func copy(over link: StoreLink, _ kept: inout StoreIndex?) async throws {
    let description = try await link.store.preflight()
    progress.report {
      $0.storeDescribed(estimatedKeys: description.estimatedKeys, revocation: description.revocation)
    }
    let index = try kept ?? StoreIndex(in: keyspace.environment.scratchDirectory)
    kept = index
    let feed = try await link.store.openFeed()
    do { try await MigrationCopier(keyspace, link, progress, index: index, feed: feed).run() } catch {
      // RocksDB accepts no writes after a failed one.
      if error is StorageError { kept = nil }
      await feed.close()
      throw error
    }
  }

  /// Logs what the next leader needs to recognize a clone of the group, or a store that has gone back in time.
  private func recordIdentities(_ link: StoreLink) async {
    guard let record = keyspace.record, record.epoch == link.epoch else { return }
    let home = keyspace.environment.home
    if home != record.home { _ = try? await link.commit(.relocate(home)) }
    if let identity = link.store.identity?.text, identity != record.storeIdentity {
      _ = try? await link.commit(.identify(identity))
    }
  }
}

import Logging
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// Makes a server obey the replicated grants and revocations, and saves them in its data directory. It outlives the server's
/// replicas.
///
/// If the keyspace loses a revocation, the leader stores it again from its saved copy. A lost grant comes back with the
/// next `invite`. When a server first leads after a start, it also stores the records of its setup that the group
/// lacks, so that its first backup has those tokens.
final class TokenKeeper: Sendable {
  /// Everything that decides which records apply.
  private struct Inputs: Equatable {
    let stamp: RolesStamp?
    let verifier: TokenVerifier
    let isReplayed: Bool
    let entries: [DigestRecord]
  }

  private struct State {
    var tokens: MemberTokens = MemberTokens(saved: [])
    var saved: [TokenRecord] = []
    var isSaved: Bool = true
    var inputs: Inputs?
    var stored: [Digest: TokenRecord] = [:]
    /// Saves verifying each signature again at each change.
    var verdicts: [TokenRecord: Bool] = [:]
    var lost: [TokenRecord] = []
    weak var replica: Replica?
    /// The end of the log when the replica first knew a leader.
    var replayEnd: LogIndex?
    /// The applied index at which `inputs.entries` were read.
    var index: LogIndex?
  }

  private static let pollInterval: Duration = .milliseconds(500)
  /// The pause before the leader tries again to store lost revocations.
  private static let repairInterval: Duration = .seconds(30)

  let tls: TLSCredentials
  let keys: MemberKeyKeeper
  private let path: String
  private let files: any FileSystem
  private let logger: Logger
  /// Held while the disk is used. Event loops never take this lock.
  private let state: Mutex<State> = Mutex(State())
  private let problem: Mutex<String?> = Mutex(nil)
  private let tasks: Mutex<[Task<Void, any Error>]> = Mutex([])

  init(_ tls: TLSCredentials, _ configuration: ReplicaConfiguration, logger: Logger) {
    self.tls = tls
    self.logger = logger
    path = "\(configuration.directory)/token-records"
    files = configuration.fileSystem
    keys = MemberKeyKeeper(tls, configuration, logger: logger)
  }

  /// Call it before the server listens. Blocks.
  /// - Throws: if the saved revocations cannot be read, because the server would admit their tokens.
  func load(beside replica: Replica?) throws {
    let file = TokenRecord.all(inFile: try files.readFile(path, limit: TokenRecord.maximumFileBytes) ?? [])
    if file.damagedLines > 0 {
      logger.error(
        "\(path) has \(file.damagedLines) damaged lines; `streamdiff invite --check` restores revocations")
    }
    state.withLock { state in
      state.tokens = MemberTokens(saved: file.records)
      state.saved = file.records
    }
    tls.use(replicated: file.records)
    tls.awaitsGrants = true
    if let replica { refresh(from: replica) }
    keys.load(beside: replica)
  }

  /// Follows the open replica until `stop`. The leader also puts back revocations that the state has lost, for later backups
  /// and members, and bars the keys of former members.
  func start(
    on pool: ReadPool, network: @escaping @Sendable () -> PeerNetwork?,
    _ current: @escaping @Sendable () -> Replica?
  ) {
    let following = Task {
      var nextRepair = ContinuousClock.now
      while true {
        try await Task.sleep(for: Self.pollInterval)
        guard let replica = current() else { continue }
        let lost = try? await pool.run {
          self.keys.refresh(from: replica, network())
          return self.refresh(from: replica)
        }
        guard let lost, replica.refusalToLead == nil else { continue }
        // A failure means that the leadership or the record has changed, and the next round tries again.
        try? await keys.barFormerMembers(of: replica)
        guard !lost.isEmpty, .now >= nextRepair else { continue }
        do { try await replica.replicate(lost) } catch {
          logger.warning("cannot replicate \(lost.count) revocations again: \(error)")
          nextRepair = .now + Self.repairInterval
        }
      }
    }
    let storing = Task { try await storeIssuedRecords(on: pool, current) }
    tasks.withLock { $0 = [following, storing] }
  }

  func stop() {
    for task in tasks.withLock({ exchange(&$0, with: []) }) { task.cancel() }
  }

  /// Once this server leads, it stores the records that `init` and `invite` have signed on its host while it did not run.
  /// Its backups would lack those tokens otherwise.
  private func storeIssuedRecords(on pool: ReadPool, _ current: @Sendable () -> Replica?) async throws {
    let directory = tls.files.ca.lastIndex(of: "/").map { String(tls.files.ca[..<$0]) } ?? "."
    var backoff = Backoff(from: .milliseconds(5), to: Self.pollInterval)
    do {
      guard try await pool.run({ try !TokenIssuer(directory).ledger().records.isEmpty }) else { return }
      while true {
        if let replica = current(), replica.refusalToLead == nil,
          let missing = try await pool.run({ try self.records(in: directory, missingFrom: replica) })
        {
          if !missing.isEmpty { try await replica.replicate(missing) }
          return
        }
        try await backoff.wait()
      }
    } catch  where !Task.isCancelled {
      logger.warning("backups may lack tokens of \(directory) until the next `streamdiff invite`: \(error)")
    }
  }

  /// Blocks.
  /// - Returns: `nil` until the replica has applied its log.
  private func records(in directory: String, missingFrom replica: Replica) throws -> [TokenRecord]? {
    refresh(from: replica)
    let stored = state.withLock { state -> [TokenRecord]? in
      guard let inputs = state.inputs, inputs.isReplayed else { return nil }
      return inputs.entries.compactMap { state.stored[$0.digest] }
    }
    guard let stored else { return nil }
    return try TokenIssuer(directory).ledger().records(missingFrom: stored).filter(
      tls.tokenVerifier.isAuthentic)
  }

  func report(to report: inout StatusReport) {
    report.add(
      .gauge("tokens_digest", "Equal on members that grant and revoke the same tokens."),
      tls.tokenDigest)
    guard let problem = problem.withLock({ $0 }) else { return }
    report.alarm(
      .warning, "cannot keep the replicated tokens up to date: \(problem)",
      remedy: "Check this member's disk. Until then, copy roles.conf to it after each `invite`.")
  }

  /// Applies and saves what has changed. Blocks.
  /// - Returns: the revocations that the state has lost.
  @discardableResult
  func refresh(from replica: Replica) -> [TokenRecord] {
    state.withLock { state in
      var failure: String?
      var hasChanged = false
      // A state that lists this member has all grants from before its addition.
      let own = replica.members?[replica.raft.id]?.directory
      var hasJoined = own.map { replica.store.members?[$0] != nil } ?? true
      defer { if hasJoined { tls.awaitsGrants = false } }
      do {
        hasChanged = try update(&state, from: replica)
        try save(&state)
      } catch is ReplicaError {
        // A replica that serves no reads has an alarm of its own.
        hasJoined = false
      } catch {
        failure = "\(replica.noting(error))"
      }
      // After the save, so that `invite` sees only revocations that survive a crash. A full disk must not prevent one.
      if hasChanged { tls.use(replicated: state.tokens.records) }
      let known = problem.withLock { exchange(&$0, with: failure) }
      if let failure, failure != known { logger.error("cannot read or save the tokens: \(failure)") }
      return state.lost
    }
  }

  /// - Returns: whether an input has changed.
  private func update(_ state: inout State, from replica: Replica) throws -> Bool {
    if state.replica !== replica {
      state.replica = replica
      state.replayEnd = nil
      state.index = nil
    }
    let raft = replica.raft
    if state.replayEnd == nil, raft.leader != .none { state.replayEnd = raft.lastIndex }
    let index = replica.store.appliedIndex
    var entries = state.inputs?.entries ?? []
    if replica.store.keyspace(named: .reserved) == nil {
      entries = []
    } else if index != state.index {
      let view = try replica.view()
      entries = try view.tokenEntries()
      if entries != state.inputs?.entries {
        state.stored = try view.tokenRecords(of: entries, known: state.stored)
      }
    }
    let inputs = Inputs(
      stamp: tls.roles.stamp, verifier: tls.tokenVerifier,
      isReplayed: state.replayEnd.map { $0 <= index } ?? false,
      entries: entries)
    let hasChanged = inputs != state.inputs
    if hasChanged { apply(inputs, to: &state) }
    state.index = index
    return hasChanged
  }

  private func apply(_ inputs: Inputs, to state: inout State) {
    let earlier = inputs.verifier == state.inputs?.verifier ? state.verdicts : [:]
    var verdicts: [TokenRecord: Bool] = [:]
    let stored = inputs.entries.compactMap { state.stored[$0.digest] }
    state.lost = state.tokens.update(
      from: stored, isReplayed: inputs.isReplayed, stamp: inputs.stamp
    ) { record in
      let verdict = earlier[record] ?? inputs.verifier.isAuthentic(record)
      verdicts[record] = verdict
      return verdict
    }
    let forged = verdicts.count { !$0.value && earlier[$0.key] == nil }
    if forged > 0 {
      logger.warning(
        "ignoring \(forged) records in keyspace \(KeyspaceName.reserved) that no trusted CA has signed")
    }
    state.verdicts = verdicts
    state.inputs = inputs
    state.isSaved = false
  }

  private func save(_ state: inout State) throws {
    guard !state.isSaved else { return }
    let records = state.tokens.records
    if records != state.saved { try files.replaceFile(path, with: TokenRecord.file(of: records)) }
    state.saved = records
    state.isSaved = true
  }
}

import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffTransport
import StreamDiffWire

/// What `ReadPolicy` needs to know about a call.
struct ReadCall: Sendable {
  let kind: ReadPolicy.Kind
  let consistency: ReadPolicy.Consistency
  /// `nil` if the call reads all keyspaces, or names no valid one.
  let keyspace: KeyspaceName?
  /// `nil` for the newest version.
  let version: VersionRead?

  init(_ kind: ReadPolicy.Kind, of keyspace: KeyspaceName?, _ metadata: Metadata, isLocal: Bool = false) {
    self.kind = kind
    self.keyspace = keyspace
    consistency = SnapshotRead.isRequested(by: metadata) ? .snapshot : isLocal ? .local : .linearizable
    version = VersionRead(metadata) ?? (consistency == .snapshot ? VersionRead(inView: metadata) : nil)
  }

  func migration(in controls: ControlTable) -> MigrationRecord? {
    keyspace.flatMap { controls.migration(of: $0) }
  }

  /// Why the call cannot read the version that it names.
  var versionRefusal: GRPCStatus? {
    guard let version else { return nil }
    if consistency == .snapshot, !version.isInView { return VersionRead.snapshotRefusal }
    switch kind {
    case .get, .scan, .proof, .pull, .files: return nil
    case .watch, .export, .mirror:
      return GRPCStatus(.invalidArgument, "\(kind) cannot read an earlier version: scan or pull it instead")
    }
  }

  func route(on replica: ReadPolicy.ReplicaState, _ migration: MigrationRecord?) -> ReadPolicy.Route {
    ReadPolicy.route(kind, consistency, on: replica, of: ReadPolicy.KeyspaceState(migration))
  }
}

/// Applies `ReadPolicy` to one replica: confirms that its state is current, then names the source of a read or its error.
final class ReadGate: Sendable {
  typealias Admission = Result<ReadPolicy.Source, any Error>

  private let replica: Replica
  /// `nil`: only the leader serves linearizable reads.
  private let followerReads: FollowerReadGate?
  private let migrations: MigrationRouter?

  init(replica: Replica, followerReads: FollowerReadGate?, migrations: MigrationRouter?) {
    self.replica = replica
    self.followerReads = followerReads
    self.migrations = migrations
  }

  /// Calls `body` once: on this thread, unless a ReadIndex is needed. If the leader has to serve, the error is a redirect.
  func admit(_ read: ReadCall, _ body: @escaping @Sendable (Admission) -> Void) {
    if let refusal = read.versionRefusal { return body(.failure(refusal)) }
    guard read.consistency == .linearizable else { return decide(read, on: unconfirmedState, body) }
    guard replica.awaitsElection else { return admit(linearizable: read, body) }
    Task {
      await replica.holdDuringElection()
      admit(linearizable: read, body)
    }
  }

  private func admit(linearizable read: ReadCall, _ body: @escaping @Sendable (Admission) -> Void) {
    guard replica.redirect != nil else {
      return replica.whenCurrent { [self] stale in
        if let stale { body(.failure(stale)) } else { decide(read, on: .leader, body) }
      }
    }
    guard let followerReads, read.kind.isServedByFollowers else {
      return decide(read, on: unconfirmedState, body)
    }
    followerReads.admit(read) { [self] isConfirmed in
      decide(read, on: isConfirmed ? .follower : unconfirmedState, body)
    }
  }

  @discardableResult
  func admit(_ read: ReadCall) async throws -> ReadPolicy.Source {
    try await withCheckedThrowingContinuation { continuation in
      admit(read) { continuation.resume(with: $0) }
    }
  }

  /// Brings this replica up to date if it can, for a read that does not depend on it.
  /// - Returns: whether it has every write that was acknowledged before the call.
  func confirm(_ read: ReadCall) async throws -> Bool {
    if let followerReads {
      let isConfirmed: Bool = await withCheckedContinuation { continuation in
        followerReads.admit(read) { continuation.resume(returning: $0) }
      }
      if isConfirmed { return true }
    }
    do { try await replica.waitUntilCurrent() } catch let error as ReplicaError where error.code == .notLeader
    {
      return false
    }
    return true
  }

  /// Throws if the policy refuses the read now. It does not wait, so a long call can repeat it.
  func check(_ read: ReadCall) throws {
    if let refusal = read.versionRefusal { throw refusal }
    let migration = read.migration(in: replica.store.controls)
    if case .refuse(let refusal) = read.route(on: unconfirmedState, migration) {
      throw error(for: refusal, of: read, migration)
    }
  }

  /// Admits a read that needs Merkle trees and names no snapshot, and returns its view.
  func admitView(_ read: ReadCall) async throws -> StateView {
    if try await admit(read) == .caughtUpCopy, let keyspace = read.keyspace {
      try await migrations?.catchUp(keyspace)
    }
    return try await refreshedView(for: read)
  }

  /// The applied state with up-to-date trees, for a read that has been admitted.
  func refreshedView(for read: ReadCall) async throws -> StateView {
    let view: StateView = try await replica.appliedView(refreshing: read.keyspace)
    if let reason = replica.health.readRefusal { throw reason }
    return view
  }

  /// Notes damage that a read has met. If another member is whole, this one withdraws, so the client is told to try again.
  /// - Returns: the error for the client.
  func failure(_ error: any Error, of read: ReadCall) -> any Error {
    let error = replica.noting(error)
    let isDamage = (error as? StorageError)?.code == .damaged || (error as? ReplicaError)?.code == .damaged
    guard isDamage, read.consistency != .local, !replica.isLastCopy else { return error }
    return ReplicaError(
      .unavailable,
      "this member found damaged data and needs a repair (\(GRPCStatus(mapping: error).message)): try again")
  }

  private var unconfirmedState: ReadPolicy.ReplicaState {
    replica.health.readRefusal == nil ? .unconfirmed : .withdrawn
  }

  private func decide(
    _ read: ReadCall, on state: ReadPolicy.ReplicaState, _ body: @escaping @Sendable (Admission) -> Void
  ) {
    let migration = read.migration(in: replica.store.controls)
    switch read.route(on: state, migration) {
    case .serve(let source): body(.success(source))
    case .refuse(let refusal): body(.failure(error(for: refusal, of: read, migration)))
    case .leader:
      if let redirect = replica.redirect { return body(.failure(redirect)) }
      // This replica has become the leader, or has lost contact with it.
      replica.whenCurrent { [self] stale in
        if let stale { body(.failure(stale)) } else { decide(read, on: .leader, body) }
      }
    }
  }

  private func error(for refusal: ReadPolicy.Refusal, of read: ReadCall, _ migration: MigrationRecord?)
    -> any Error
  {
    switch refusal {
    case .snapshotIsFixed:
      let remedy = read.kind == .watch ? "watch after its index" : "pull it"
      return GRPCStatus(.invalidArgument, "a snapshot does not change: \(remedy) instead")
    case .withdrawn:
      return replica.health.readRefusal
        ?? ReplicaError(.unavailable, "this member needs a repair: try another one")
    case .suspended, .moved:
      let name = read.keyspace ?? .default
      return migration?.refusal(ofCallsTo: name) ?? RPCError(suspendedCopyOf: name)
    }
  }
}

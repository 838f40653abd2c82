public import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// A value whose Merkle proof the client has checked.
public struct ProvenEntry: Sendable {
  public let value: [UInt8]
  public let index: LogIndex
  public let root: Digest
  public let proof: MerkleProof
  /// When the key expires. The proof does not cover it.
  public let deadline: KeyDeadline?
}

extension StreamDiffClient {
  /// Has every member take a snapshot at the same index. It stays until it is deleted.
  public func createSnapshot() async throws(ClientFailure) -> SnapshotManifest {
    guard let snapshot = try await snapshotCall("Create").snapshots.first else { throw Self.emptyResponse }
    return snapshot.manifest
  }

  /// The snapshots of the connected replica, the oldest first.
  public func snapshots() async throws(ClientFailure) -> [SnapshotInfo] {
    try await snapshotCall("List").snapshots
  }

  /// As `createSnapshot`, with the number of files in each directory keyspace.
  package func createCountedSnapshot() async throws(ClientFailure) -> SnapshotInfo {
    let response = try await snapshotCall("Create", SnapshotRequest(countsFiles: true))
    guard let snapshot = response.snapshots.first else { throw Self.emptyResponse }
    return snapshot
  }

  /// As `snapshots`, with the number of files in each directory keyspace.
  package func countedSnapshots() async throws(ClientFailure) -> [SnapshotInfo] {
    try await snapshotCall("List", SnapshotRequest(countsFiles: true)).snapshots
  }

  /// Deletes a snapshot on every member, or `locally` on the connected one. Its readers lose their leases.
  public func deleteSnapshot(_ index: LogIndex, locally: Bool = false) async throws(ClientFailure) {
    _ = try await snapshotCall("Delete", SnapshotRequest(index: index, isLocal: locally))
  }

  /// Closes the circuit breaker of the connected replica.
  public func resetSnapshotBreaker() async throws(ClientFailure) { _ = try await snapshotCall("Reset") }

  /// The leases of the connected replica.
  public func snapshotLeases() async throws(ClientFailure) -> [SnapshotLease] {
    try await snapshotCall("Leases").leases
  }

  /// Ends one lease, or all leases on a snapshot, at the connected replica.
  /// - Returns: the leases that were ended.
  public func revokeLeases(id: String = "", on index: LogIndex = .zero) async throws(ClientFailure)
    -> [SnapshotLease]
  {
    try await snapshotCall("Revoke", SnapshotRequest(index: index, lease: id)).leases
  }

  /// Runs `body` with a client that reads the snapshot at `index`, from the first server that has it.
  ///
  /// That client holds a lease, which each read renews. After 30 s without progress its reads fail with `.refused`.
  public nonisolated(nonsending) func withSnapshot<Value>(
    at index: LogIndex, _ body: nonisolated(nonsending) (StreamDiffClient) async throws -> Value
  ) async throws -> Value {
    let reader = StreamDiffClient(over: try connection.sibling())
    return try await reader.closing(addsHint: false) { reader in
      let lease = try await reader.acquire(index)
      let renewal = Task { try await reader.renewWhileReadingFiles(lease) }
      let outcome: Result<Value, any Error>
      do { outcome = .success(try await body(reader)) } catch { outcome = .failure(error) }
      renewal.cancel()
      await Task { await reader.notify("Release", lease) }.value
      return try outcome.get()
    }
  }

  /// Reads a key and checks its Merkle proof.
  /// - Parameter root: a root that the caller trusts; `nil` accepts the one that the server reports.
  /// - Returns: `nil` if the server says that the key is absent, which it does not prove.
  /// - Throws: `.verification` if the proof does not lead to the root.
  public func prove(
    _ key: [UInt8], in keyspace: KeyspaceName = .default, root: Digest? = nil
  ) async throws(ClientFailure) -> ProvenEntry? {
    try await readDefault(of: keyspace) { try await $0.fetchProof(of: key, in: keyspace, root: root) }
  }

  private func fetchProof(of key: [UInt8], in keyspace: KeyspaceName, root: Digest?)
    async throws(ClientFailure)
    -> ProvenEntry?
  {
    let request = GetRequest(keyspace: keyspace.description, key: key, isLocal: readsLocally)
    let response: ProveResponse = try await call("Snapshots/Prove", request, timeout: Self.rootsTimeout)
    try await connection.checkVersion(response.version)
    let root = root ?? response.root
    guard response.root == root else {
      throw ClientFailure(
        .verification,
        "the root of \(keyspace) at index \(response.index.rawValue) is \(response.root), not \(root)")
    }
    guard let value = response.value else { return nil }
    guard response.proof.proves(key: key, value: value, root: root) else {
      throw ClientFailure(.verification, "the proof of \(printable(key)) does not lead to root \(root)")
    }
    return ProvenEntry(
      value: value, index: response.index, root: root, proof: response.proof, deadline: response.deadline)
  }

  /// Refuses an answer from a server that has ignored the snapshot.
  func checkSnapshot(of index: LogIndex) throws(ClientFailure) {
    guard let wanted = connection.snapshot?.index, wanted != index else { return }
    throw ClientFailure(
      .refused, "the server answered at index \(index.rawValue) instead of snapshot \(wanted.rawValue)")
  }

  func acquire(_ index: LogIndex) async throws(ClientFailure) -> SnapshotRequest {
    do {
      let elsewhere: [GRPCStatusCode?] = [.notFound, .dataLoss]
      let bytes = try await connection.run(
        isPatient: false,
        classify: { elsewhere.contains(($0 as? RPCError)?.status.code) ? .unavailable : ServerFailure($0) }
      ) { rpc in
        try await rpc.unary(
          Self.path("Snapshots/Acquire"), SnapshotRequest(index: index).encode(), timeout: Self.rootsTimeout)
      }
      let response = try SnapshotResponse(decoding: bytes)
      guard let snapshot = response.snapshots.first, let lease = response.leases.first else {
        throw Self.emptyResponse
      }
      var metadata = Metadata()
      try metadata.add(SnapshotMetadata.index, "\(index.rawValue)")
      try metadata.add(SnapshotMetadata.lease, lease.id)
      connection.pin(snapshot.manifest, metadata)
      return SnapshotRequest(index: index, lease: lease.id)
    } catch {
      throw ClientFailure(error)
    }
  }

  /// Scanning or writing local files is progress that the server cannot see.
  private func renewWhileReadingFiles(_ lease: SnapshotRequest) async throws {
    while true {
      try await Task.sleep(for: .seconds(2))
      if FileThreads.isBusy { await notify("Renew", lease) }
    }
  }

  /// If the call fails, the lease expires.
  private func notify(_ method: String, _ lease: SnapshotRequest) async {
    _ = try? await connection.run(classify: { _ in nil }) { rpc in
      try await rpc.unary(
        Self.path("Snapshots/\(method)"), lease.encode(), timeout: rpc.timeout(allowing: .seconds(2)))
    }
  }

  private func snapshotCall(
    _ method: String, _ request: SnapshotRequest = SnapshotRequest()
  ) async throws(ClientFailure) -> SnapshotResponse {
    var mayHaveApplied = false
    do {
      let bytes = try await connection.run { rpc in
        do throws(RPCError) {
          return try await rpc.unary(
            Self.path("Snapshots/\(method)"), request.encode(), timeout: Self.rootsTimeout)
        } catch {
          mayHaveApplied = mayHaveApplied || error.mayHaveApplied
          throw error
        }
      }
      return try SnapshotResponse(decoding: bytes)
    } catch let error as RPCError where mayHaveApplied && error.status.code == .notFound {
      throw ClientFailure(
        .unknown,
        "\(printable(error.status.message.utf8)); an earlier attempt of this call, whose reply was lost, may have removed it"
      )
    } catch {
      throw ClientFailure(error)
    }
  }

  private static let emptyResponse = ClientFailure(.failed, "the server's response names no snapshot")
}

extension ExportDamage: ClientFailureConvertible {
  package var clientFailure: ClientFailure { ClientFailure(.verification, description) }
}

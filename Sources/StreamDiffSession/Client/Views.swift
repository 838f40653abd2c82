package import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// Reads keyspaces as they were at the index of one view.
package struct ViewReader: Sendable {
  package let view: LeasedView
  let client: StreamDiffClient

  /// Makes `sink` equal to a keyspace of the view. Several pulls may run at once.
  /// - Parameter version: one of those in `LeasedView.histories`; `nil` for the newest.
  package func pull(into sink: some SyncSink, options: ReceiverOptions, at version: VersionNumber? = nil)
    async throws(ClientFailure) -> SyncReport
  {
    guard let version else { return try await client.pull(into: sink, options: options) }
    let keyspace: KeyspaceName = options.common.keyspace
    guard let record = view.histories[keyspace]?.versions.version(.number(version)) else {
      preconditionFailure("the view lacks \(version) of \(keyspace)")
    }
    let pin = VersionPin(
      keyspace: keyspace, version: VersionLog.Version(number: version.rawValue, root: record.root))
    return try await StreamDiffClient(.pinned(pin), of: client).pull(into: sink, options: options)
  }
}

/// Leases views of a group's present state, one at a time. It keeps its connection from one view to the next.
package final class ViewClient: Sendable {
  private static let renewalPeriod = Duration.seconds(2)

  private let client: StreamDiffClient

  /// Connects to the servers of `client` when it is first used. It tries each server once, and leaves retries to its caller.
  package init(beside client: StreamDiffClient) throws(ClientFailure) {
    self.client = StreamDiffClient(over: try client.connection.sibling(isPatient: false))
  }

  package var bytesReceived: UInt64 { client.bytesReceived }

  var connection: FailoverConnection { client.connection }

  package func close() async { await client.close() }

  /// Runs `body` with a view from the leader, and renews its lease meanwhile.
  /// - Throws: a transient `ClientFailure` if `body` failed after the lease was lost.
  package func withView<Value>(_ body: (ViewReader) async throws -> Value) async throws -> Value {
    try Task.checkCancellation()
    // A cancelled call could leave a lease behind whose id nobody knows.
    var view = try await Task { try await acquire() }.value
    let lease = SnapshotRequest(index: view.manifest.index, lease: view.lease)
    var metadata = Metadata()
    try metadata.add(SnapshotMetadata.index, "\(lease.index.rawValue)")
    try metadata.add(SnapshotMetadata.lease, lease.lease)
    // Uploads and local work are progress that the server cannot see.
    let renewal = Task {
      while true {
        try await Task.sleep(for: Self.renewalPeriod)
        try? await send("Renew", lease)
      }
    }
    client.connection.pin(view.manifest, metadata)
    var outcome: Result<Value, any Error>
    do {
      try await completeHistories(of: &view)
      let value = try await body(ViewReader(view: view, client: client))
      outcome = .success(value)
    } catch {
      outcome = .failure(await loss(of: lease, behind: error) ?? error)
    }
    renewal.cancel()
    _ = await renewal.result
    // If this fails, the lease expires.
    await Task { try? await send("Release", lease) }.value
    client.connection.unpin()
    return try outcome.get()
  }

  /// Fetches the histories that did not fit into the view's message.
  private func completeHistories(of view: inout LeasedView) async throws(ClientFailure) {
    for name in view.keptVersions.keys where view.histories[name] == nil {
      let reader = SnapshotReader(of: name, at: view.manifest.index, with: client)
      do { view.histories[name] = try await reader.history() } catch { throw ClientFailure(error) }
    }
  }

  private func acquire() async throws(ClientFailure) -> LeasedView {
    do {
      let bytes = try await client.connection.run { rpc in
        try await rpc.unary(
          StreamDiffClient.path("Snapshots/AcquireView"), SnapshotRequest().encode(),
          timeout: StreamDiffClient.rootsTimeout)
      }
      return try ViewResponse(decoding: bytes).view
    } catch {
      throw ClientFailure(error)
    }
  }

  /// A server refuses the reads of a lost lease like any other, but another view may succeed.
  private func loss(of lease: SnapshotRequest, behind error: any Error) async -> (any Error)? {
    guard (error as? ClientFailure)?.kind == .refused, !Task.isCancelled else { return nil }
    do { try await send("Renew", lease) } catch RPCError.status(let status, _)
      where status.code == .failedPrecondition
    {
      return ClientFailure(.unreachable, printable(status.message.utf8), isTransient: true)
    } catch {}
    return nil
  }

  private func send(_ method: String, _ lease: SnapshotRequest) async throws {
    _ = try await client.connection.run { rpc in
      try await rpc.unary(
        StreamDiffClient.path("Snapshots/\(method)"), lease.encode(),
        timeout: rpc.timeout(allowing: .seconds(2)))
    }
  }
}

public import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// What dropping a keyspace would remove.
public struct DropPlan: Hashable, Sendable {
  public let keyspace: KeyspaceName
  /// Tells the keyspace from earlier and later ones of the same name.
  public let id: UInt32
  /// The number of entries; `nil` if damage prevents counting them.
  public let entries: Int?
  /// The size of the keys and values; `nil` if damage prevents counting them.
  public let bytes: Int?
}

/// The size of a replica's table files before and after a compaction.
public struct CompactionReport: Hashable, Sendable {
  public let nodeID: UInt64
  public let bytesBefore: Int
  public let bytesAfter: Int
  /// What the data directory holds afterwards; `nil` if the replica could not measure that.
  package let space: DirectorySpace?
}

extension StreamDiffClient {
  /// Measures a keyspace on the leader, and changes nothing.
  /// - Throws: `.failed` if there is no such keyspace.
  public func planDrop(of keyspace: KeyspaceName) async throws(ClientFailure) -> DropPlan {
    var request = DropKeyspaceRequest()
    request.keyspace = keyspace.description
    request.isDryRun = true
    let response = try await send(request, timeout: Self.rootsTimeout)
    return DropPlan(
      keyspace: keyspace, id: response.id, entries: response.hasSize ? response.entries : nil,
      bytes: response.hasSize ? response.bytes : nil)
  }

  /// Removes the planned keyspace on all members, and ends the pushes to it. Safe to repeat: a keyspace that was created later
  /// under the same name stays.
  /// - Returns: a log index at which the keyspace is gone.
  @discardableResult
  public func drop(_ plan: DropPlan) async throws(ClientFailure) -> LogIndex {
    var request = DropKeyspaceRequest()
    request.keyspace = plan.keyspace.description
    request.id = plan.id
    return try await send(request, timeout: Self.readTimeout).index
  }

  /// Plans and drops in one step.
  @discardableResult
  public func drop(_ keyspace: KeyspaceName) async throws(ClientFailure) -> LogIndex {
    try await drop(planDrop(of: keyspace))
  }

  /// Compacts the state of the replica that is connected, and returns when that is done.
  /// - Throws: `.refused` if its disk has too little space.
  public func compact() async throws(ClientFailure) -> CompactionReport {
    do {
      let last: CompactResponse? = try await connection.run { rpc in
        let messages = Count()
        let stream = try await rpc.open(Self.path("Group/Compact"))
        return try await IdleTimeout.run(on: stream, progress: { messages.value }) {
          try await stream.sendLast(CompactRequest().encode())
          var last: CompactResponse?
          while let bytes = try await stream.next() {
            messages.add(1)
            last = try CompactResponse(decoding: bytes)
          }
          return last
        }
      }
      guard let last else { throw ClientFailure(.failed, "the server ended the call without a result") }
      return CompactionReport(
        nodeID: last.nodeID.rawValue, bytesBefore: last.bytesBefore, bytesAfter: last.bytesNow,
        space: last.space)
    } catch {
      throw ClientFailure(error)
    }
  }

  private func send(_ request: DropKeyspaceRequest, timeout: Duration) async throws(ClientFailure)
    -> DropKeyspaceResponse
  {
    do {
      let bytes = try await connection.run { rpc in
        try await rpc.unary(Self.path("Group/DropKeyspace"), request.encode(), timeout: timeout)
      }
      return try DropKeyspaceResponse(decoding: bytes)
    } catch {
      throw ClientFailure(error)
    }
  }
}

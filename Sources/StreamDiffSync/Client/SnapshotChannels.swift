package import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// The channels of a snapshot, for the client that `withSnapshot` provides.
extension StreamDiffClient {
  /// Makes later reads of this client show the version that a channel names in its snapshot.
  package func select(_ channel: VersionTag, of keyspace: KeyspaceName) async throws {
    let request = VersionRequest(keyspace: keyspace.description)
    let log: VersionLog = try await connection.run { rpc in
      let bytes = try await rpc.unary(Self.path("Versions/Log"), request.encode(), timeout: Self.rootsTimeout)
      return try VersionLogResponse(decoding: bytes).log
    }
    guard let version = ChannelPosition(of: channel, in: log).current else {
      let others = TagList(log).map { "it has \($0)" } ?? "it has no channels"
      throw ClientFailure(
        .failed, "keyspace \(keyspace) has no channel \(channel) in this snapshot; \(others)")
    }
    connection.extendPin(by: HeaderField(SnapshotMetadata.version, version.name))
  }

  /// - Returns: `nil` also if the server cannot tell.
  package func channelMismatch(in keyspace: KeyspaceName) async -> ChannelMismatch? {
    (try? await versions(of: keyspace).log()).flatMap { ChannelMismatch(of: keyspace, $0) }
  }
}

package import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// The channels of a snapshot, for the client that `withSnapshot` provides.
extension StreamDiffClient {
  /// Makes later reads of this client show the version that a channel names in its snapshot.
  package func select(_ channel: VersionTag, of keyspace: KeyspaceName) async throws {
    let log: VersionLog
    do {
      let request = VersionRequest(keyspace: keyspace.description)
      log = try await connection.run { rpc in
        let bytes = try await rpc.unary(
          Self.path("Versions/Log"), request.encode(), timeout: Self.rootsTimeout)
        return try VersionLogResponse(decoding: bytes).log
      }
    } catch RPCError.status(let status, _) where status.code == .invalidArgument {
      throw ClientFailure(.refused, Self.oldServer(of: keyspace))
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

  static func oldServer(of keyspace: KeyspaceName) -> String {
    "the server runs release 0.8.0 or older, which does not show the channels of \(keyspace) in a snapshot: upgrade it, "
      + "or write the snapshot to a file with `streamdiff snapshot export FILE --at INDEX`, and name that file"
  }
}

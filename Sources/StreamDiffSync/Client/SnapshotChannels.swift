package import StreamDiffCore

/// The channels of a snapshot, for the client that `withSnapshot` provides.
extension StreamDiffClient {
  /// - Returns: `nil` also if the server cannot tell.
  package func channelMismatch(in keyspace: KeyspaceName) async -> ChannelMismatch? {
    (try? await versions(of: keyspace).log()).flatMap { ChannelMismatch(of: keyspace, $0) }
  }
}

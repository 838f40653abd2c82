package import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

extension KeyspaceVersions {
  /// The machines that follow these versions.
  package var rollout: KeyspaceRollout { client.rollout(of: keyspace) }

  /// The keyspace's ledger. `position(of:)` brings it too.
  package func ledger() async throws(ClientFailure) -> ReleaseLedger {
    try await position(of: .stable).ledger
  }

  /// Merges a ledger into that of the keyspace. A repetition changes nothing.
  /// - Returns: `false` if the group cannot take `FeatureLevel.ledger` yet.
  @discardableResult
  package func amend(by amendment: ReleaseLedger) async throws(ClientFailure) -> Bool {
    guard !amendment.isEmpty else { return true }
    let request = AmendRequest(keyspace: keyspace.description, ledger: amendment)
    do {
      let bytes = try await client.connection.run { rpc in
        try await rpc.unary(
          StreamDiffClient.path("Versions/Amend"), request.encode(), timeout: StreamDiffClient.readTimeout)
      }
      return try AmendResponse(decoding: bytes).isStored
    } catch {
      throw Self.failure(error)
    }
  }
}

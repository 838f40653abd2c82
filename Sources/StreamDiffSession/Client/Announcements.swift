import NIOCore
package import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

extension StreamDiffClient {
  /// Each repetition follows a change by another operator.
  private static let announcementAttempts = 20

  package func announcement() async throws(ClientFailure) -> Announcement {
    Announcement(value: try await get(Announcement.key, in: .reserved).value ?? [])
  }

  /// Changes the announced addresses, and loses no change that another operator makes meanwhile.
  package func changeAnnouncement(_ change: @Sendable (inout Announcement) throws -> Void) async throws
    -> Announcement
  {
    for _ in 1...Self.announcementAttempts {
      let stored = try await get(Announcement.key, in: .reserved).value
      var announcement = Announcement(value: stored ?? [])
      try change(&announcement)
      do {
        _ = try await put(Announcement.key, announcement.value, replacing: stored, in: .reserved)
        return announcement
      } catch {
        guard error.reason == .conflict else { throw error }
      }
    }
    throw ClientFailure(.failed, "other commands keep changing the announced addresses: try again")
  }

  /// Asks the server in use what would keep clients from following it to one of these hosts.
  package func checkMove(to hosts: [String]) async throws -> (sendsAddresses: Bool, uncertified: [String]) {
    try await connection.run { rpc in
      let answer = try await rpc.askForAddresses()
      return (answer.list != nil, hosts.filter { !rpc.acceptsServer(as: $0) })
    }
  }
}

extension RPCClient {
  /// Makes a health check, which every role and every release allows.
  func askForAddresses() async throws -> (isServing: Bool, list: String?) {
    let call = try await open(
      "/grpc.health.v1.Health/Check", metadata: Metadata(fields: [AddressSource.request]),
      timeout: Dialer.connectTimeout)
    // If the call has already ended, `next` throws the reason.
    try? await call.sendLast(ByteBuffer())
    let response = try HealthCheckResponse(decoding: try await call.next() ?? ByteBuffer())
    return (response.status == .serving, call.initialMetadata[AddressSource.field])
  }
}

public import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

extension StreamDiffClient {
  private static let drainTimeout = Duration.seconds(30)

  /// Moves leadership and new reads out of a zone until `undrain`, and returns when the leader is outside it. The zone's
  /// members still vote and replicate.
  /// - Throws: `.refused` if the zone is unknown, or no voter would be left to lead.
  public func drain(_ zone: ZoneName) async throws(ClientFailure) {
    try await send(DrainRequest(zone: zone, isUndrain: false))
    let end = ContinuousClock.now + Self.drainTimeout
    while try await !members().contains(where: { $0.state == "leader" && $0.weight.zone != zone }) {
      guard .now < end else {
        throw ClientFailure(
          .failed,
          "zone \(zone) is drained, but no member outside it has taken over yet: see `streamdiff member list`"
        )
      }
      do { try await Task.sleep(for: .milliseconds(100)) } catch { throw ClientFailure(error) }
    }
  }

  /// Lets a drained zone serve reads and lead again. Leadership stays where it is.
  public func undrain(_ zone: ZoneName) async throws(ClientFailure) {
    try await send(DrainRequest(zone: zone, isUndrain: true))
  }

  /// Transfers leadership as `transferLeadership` does.
  /// - Returns: `nil` if the node was the leader already.
  package func timeTransfer(to node: NodeID) async throws(ClientFailure) -> TransferTimes? {
    let response: TransferLeadershipResponse = try await call(
      "Group/TransferLeadership", TransferLeadershipRequest(to: node), isUserInput: true)
    return response.times
  }

  private func send(_ request: DrainRequest) async throws(ClientFailure) {
    do {
      _ = try await connection.run { rpc in
        try await rpc.unary(Self.path("Zones/Drain"), request.encode(), timeout: Self.readTimeout)
      }
    } catch let error as RPCError where error.status.code == .invalidArgument {
      throw ClientFailure(.refused, printable(error.status.message.utf8))
    } catch {
      throw ClientFailure(error)
    }
  }
}

import StreamDiffCore
import StreamDiffReplica
import StreamDiffTransport
import StreamDiffWire

/// Replaces a redirect by a relay, if the client has said that it cannot reach that leader.
///
/// The method's own handler runs first. A call that this member can serve, or that concerns only this member, ends without a
/// redirect, and is therefore never relayed.
struct RelayInterceptor: Sendable {
  let replica: Replica
  let forwarding: LeaderForwarding
  let snapshots: SnapshotCatalog

  func wrap(_ router: RPCRouter) -> RPCRouter { router.intercepted(unary: serve, stream: serve) }

  @Sendable private func serve(_ call: UnaryCall, _ path: String, _ body: RPCRouter.UnaryBody) {
    guard call.metadata[Redirect.relayField] != nil else { return body(call) }
    if let target = lessor(for: path, call.metadata) { return forwarding.forward(call, path, to: target) }
    body(
      UnaryCall(call) { error in
        guard let target = target(after: error, call.metadata) else {
          return call.fail(error.status, trailers: error.trailers)
        }
        forwarding.forward(call, path, to: target)
      })
  }

  @Sendable private func serve(_ stream: ServerStream, _ body: RPCRouter.StreamBody) async throws {
    guard stream.metadata[Redirect.relayField] != nil else { return try await body(stream) }
    if let target = lessor(for: stream.path, stream.metadata) {
      return try await forwarding.relay(stream, .init(request: try await stream.next()), to: target)
    }
    stream.recordOpening()
    do { try await body(stream) } catch let error as RPCError {
      guard let target = target(after: error, stream.metadata), let opening = stream.takeOpening() else {
        throw error
      }
      try await forwarding.relay(stream, opening, to: target)
    }
  }

  private func target(after error: RPCError, _ metadata: Metadata) -> Redirect? {
    Redirect(error).flatMap { $0.isRelayRequested(by: metadata) ? $0 : nil }
  }

  /// A lease that this member does not hold may come from a call that it has relayed.
  private func lessor(for path: String, _ metadata: Metadata) -> Redirect? {
    guard let lease = metadata[SnapshotMetadata.lease], Self.leasedMethods.contains(path),
      let redirect = replica.redirect,
      !snapshots.leases.contains(where: { $0.id == lease })
    else { return nil }
    return target(after: RPCError(mapping: redirect), metadata)
  }

  private static let leasedMethods: Set<String> = Set(
    [
      "KeyValue/Get", "KeyValue/Scan", "StreamDiff/Sync", "Files/Stat", "Files/List", "Files/Read",
      "Snapshots/Prove", "Versions/Log",
      "Snapshots/Export", "Snapshots/Read", "Snapshots/Renew", "Snapshots/Release",
    ].map { "/streamdiff.v1.\($0)" })
}

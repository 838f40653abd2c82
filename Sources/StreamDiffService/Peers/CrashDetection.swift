import NIOCore
import StreamDiffCore
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire

/// Finds out whether a connection to the leader has ended because its process has.
extension PeerNetwork {
  /// The waits before the probes. A dying process may close its listening socket after its connections.
  private static let probeDelays: [Duration] = [0, 10, 40, 150, 800].map { .milliseconds($0) }
  private static let probeTimeout: Duration = .seconds(2)

  /// Call it when a link has delivered its last message. That includes the bulk lane, because an append that arrives after the
  /// first probe makes Raft trust the leader again.
  func probe(after link: PeerLink) {
    let peer = link.key.node
    guard link.isMember, handlers.mayLead(peer) else { return }
    Task {
      for delay in Self.probeDelays {
        try await Task.sleep(for: delay)
        guard let address = address(ofMissing: peer) else { return }
        let result = await Reconnection.probe(
          host: address.host, port: address.port, timeout: Self.probeTimeout, on: group.any())
        guard controlLink(to: peer) == nil else { return }
        handlers.reconnected(peer, result)
        if result == .refused { state.update { $0.refusals += 1 } }
        guard result == .accepted else { return }
      }
    }
  }

  /// Reports a new link. Its process reveals a crash that no probe can show, because a proxy or a service manager keeps listening.
  func report(new link: PeerLink) {
    guard link.isMember else { return }
    let former = state.withLock { $0.processes.updateValue(link.hello.process, forKey: link.key.node) }
    if let former, former != link.hello.process { handlers.reconnected(link.key.node, .restarted) }
    handlers.reconnected(link.key.node, .restored)
  }

  /// - Returns: `nil` unless this replica lacks a control connection to the peer and wants one.
  private func address(ofMissing peer: NodeID) -> ServerAddress? {
    guard controlLink(to: peer) == nil else { return nil }
    return state.withLock { $0.isStopped ? nil : $0.peers.first { $0.node == peer } }
      .flatMap { ServerAddress($0.address) }
  }
}

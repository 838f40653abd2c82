package import StreamDiffCore

/// Applies the `ReleaseFloor` to connections.
extension PeerNetwork {
  /// The members that are refused for their release, in ascending order.
  package var outdatedMembers: [NodeID] {
    state.withLock { state in state.peers.map(\.node).filter(state.outdated.contains).sorted() }
  }

  /// Call it before a connection opens.
  /// - Returns: `nil` unless the peer's release is too old.
  func releaseRefusal(of hello: PeerHello) -> PeerRefusal? {
    let refusal: PeerRefusal? = ReleaseFloor.refusal(of: hello)
    state.withLock { state in
      if refusal == nil {
        state.outdated.remove(hello.node)
      } else if state.peers.contains(where: { $0.node == hello.node }) {
        state.outdated.insert(hello.node)
      }
    }
    if let refusal { handlers.refusedRelease(refusal) }
    return refusal
  }
}

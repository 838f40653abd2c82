package import StreamDiffCore
import StreamDiffSync
import StreamDiffTransport
import StreamDiffWire

/// What a replica knows about the releases of its peers.
struct PeerReleases: Sendable {
  /// The release in a peer's status, and the process that was asked. A program that embeds a server may report no number.
  var reported: [NodeID: (process: UInt64, release: ReleaseNumber?)] = [:]
  /// The peers whose latest hello was refused for their release.
  var refused: Set<NodeID> = []
}

/// Applies the `ReleaseFloor` to connections. A peer whose hello states no release is asked for its status, once for each process.
extension PeerNetwork {
  private static let statusPath: String = "/streamdiff.v1.Group/Status"
  /// How long a connection waits for the status. It then opens, because a slow status must not cost the group a member.
  private static let statusPatience: Duration = .seconds(1)
  private static let statusRetries: Backoff = Backoff(from: .milliseconds(50), to: .seconds(5))

  /// The members that are refused for their release, in ascending order.
  package var outdatedMembers: [NodeID] {
    state.withLock { state in state.peers.map(\.node).filter(state.releases.refused.contains).sorted() }
  }

  /// Call it before a connection opens.
  /// - Returns: `nil` unless the peer's release is known to be too old.
  func releaseRefusal(of hello: PeerHello) async throws -> PeerRefusal? {
    try await withDeadline(.now + Self.statusPatience) { try await self.learnRelease(of: hello) }
    return judgeRelease(of: hello)
  }

  /// Runs while a link is open, and throws `PeerRefusal` if a late status shows that the peer's release is too old.
  func watchRelease(on link: PeerLink) async throws {
    try await learnRelease(of: link.hello)
    if let refusal = judgeRelease(of: link.hello) { throw refusal }
    try await link.untilEnded()
  }

  private func judgeRelease(of hello: PeerHello) -> PeerRefusal? {
    let refusal: PeerRefusal? = state.withLock { state in
      let known = state.releases.reported[hello.node]
      let reported: ReleaseNumber? = known?.process == hello.process ? known?.release : nil
      let refusal = ReleaseFloor.refusal(of: hello, reported: reported)
      if refusal == nil {
        state.releases.refused.remove(hello.node)
      } else if state.peers.contains(where: { $0.node == hello.node }) {
        state.releases.refused.insert(hello.node)
      }
      return refusal
    }
    if let refusal { handlers.refusedRelease(refusal) }
    return refusal
  }

  /// Returns when the peer's status has nothing more to tell.
  private func learnRelease(of hello: PeerHello) async throws {
    // A replica without a group has no status. It says hello again when it has joined one.
    guard hello.release == nil, hello.group != nil, ReleaseFloor.refusal(of: hello) == nil else { return }
    var retries = Self.statusRetries
    while state.withLock({ $0.releases.reported[hello.node]?.process }) != hello.process {
      if let version = try? await reportedVersion(of: hello) {
        state.withLock { $0.releases.reported[hello.node] = (hello.process, ReleaseNumber(version)) }
      } else {
        try await Task.sleep(for: retries.next())
      }
    }
  }

  /// - Returns: `nil` if the peer's address is unknown, or leads to another server.
  private func reportedVersion(of hello: PeerHello) async throws -> String? {
    guard let group = hello.group else { return nil }
    // A replica that waits to be added knows no peers yet.
    let peers: [PeerAddress] = handlers.ownHello().group == nil ? group.addresses : state.withLock(\.peers)
    guard let peer = peers.first(where: { $0.node == hello.node }),
      peer.address != AddressOverride.unknownAddress, let address = ServerAddress(peer.address)
    else { return nil }
    let client = try await dialer.connect(to: address, redials: true)
    defer { withExtendedLifetime(client) {} }
    var request = StatusRequest(skipRoots: true)
    request.isForReader = true
    let response = try await client.unary(Self.statusPath, request.encode(), timeout: Dialer.connectTimeout)
    let status = try StatusResponse(decoding: response)
    guard status.nodeID == hello.node, status.group == "\(group.group)" else { return nil }
    return status.version
  }
}

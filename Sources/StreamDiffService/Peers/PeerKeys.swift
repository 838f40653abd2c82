import StreamDiffCore
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// Notes the keys that peers present, and refuses the barred ones. Each `key` is `nil` on a cleartext connection.
extension PeerNetwork {
  func note(_ key: KeyID?, of member: PeerHello) {
    guard let key else { return }
    presentedKeys.withLock { $0.note(MemberKeys.Entry(directory: member.directory, key: key)) }
  }

  func barRefusal(of hello: PeerHello, presenting key: KeyID?) -> PeerRefusal? {
    guard let key, let bars = dialer.tls?.bars, bars.keys.contains(key) else { return nil }
    let group = handlers.ownHello().group
    let refusal = bars.refusal(of: hello, presenting: key, group: group, others: memberLists)
    // The peer may be a leader that was added without this member's knowledge. Fresh hellos of the others would confirm that.
    let claimsNewerList = hello.group?.version ?? 0 > group?.version ?? 0
    if refusal != nil, claimsNewerList, handlers.mayLead(.none) { repeatGreetings(except: hello.node) }
    return refusal
  }

  /// Exchanges hellos and certificates with the connected peers again. A link ends only once its replacement works, and
  /// heartbeats are not interrupted.
  func repeatGreetings(except node: NodeID = .none) {
    let connected = state.withLock { state in
      state.peers.filter { $0.node != node && state.links[PeerLink.Key(node: $0.node, lane: .bulk)] != nil }
    }
    // Each task ends with its link, at the latest in `stop`.
    for peer in connected { Task { try? await connect(to: peer, .bulk) } }
  }
}

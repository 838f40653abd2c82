import StreamDiffCore
import StreamDiffReplica
import Synchronization

/// Tells `PatchAudience` about sessions, and asks it about patches. A peer is a host and a port.
extension RootPatchKeeper {
  func link(to peer: String) -> KnownLink? { audience.withLock { $0.link(to: Self.host(of: peer)) } }

  /// - Parameter report: the latest one of a session's sender, on either side.
  func note(_ report: AdaptationReport?, of peer: String, pushingTo keyspace: KeyspaceName? = nil) {
    guard let link = report.flatMap(KnownLink.init) else { return }
    audience.withLock { $0.note(link, to: Self.host(of: peer), pushingTo: keyspace) }
  }

  func takesRoughPatch(of keyspace: KeyspaceName, from peer: String) -> Bool {
    audience.withLock { $0.takesRoughPatch(of: keyspace, from: Self.host(of: peer)) }
  }

  /// The publisher's rough patch, while the server has no patch of its own, and the machines are few and fast. Only a pull may
  /// get it: a member or a mirror would save it.
  func roughPatch(from: Digest, to: Digest, in keyspace: KeyspaceRecord) -> RootPatch? {
    let key = RootPatchCache.Key(keyspace: keyspace.id, from: from, to: to)
    let patch = state.withLock { $0.cache.knows(key) ? nil : $0.cache.chain(key.rough, atMost: 1)?.first }
    guard let patch, effort(for: keyspace.name) == .quick, checkInMemory(patch) else { return nil }
    return patch
  }

  func notePull(of keyspace: KeyspaceName, by peer: String, with settings: AdaptationSettings) {
    audience.withLock {
      $0.notePull(of: keyspace, by: Self.host(of: peer), with: settings, now: .now - started)
    }
  }

  /// - Parameter pusher: the peer that encodes the patch, unless this server does.
  func effort(for keyspace: KeyspaceName, pusher: String? = nil) -> PatchEffort {
    let watchers = replica.changes.withBuffer { $0.watchers(of: keyspace) }
    let members = max(1, replica.status.members?.members.count ?? 1)
    return audience.withLock {
      $0.effort(
        for: keyspace, watchers: watchers, members: members, pusher: pusher.map(Self.host),
        now: .now - started)
    }
  }

  private static func host(of peer: String) -> String {
    String(peer[..<(peer.lastIndex(of: ":") ?? peer.endIndex)])
  }
}

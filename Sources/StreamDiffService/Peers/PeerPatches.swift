import StreamDiffCore
import StreamDiffFiles
import StreamDiffWire
import Synchronization

/// A member, as the connection that sends it appends sees it.
final class PatchRecipient: Sendable {
  let node: NodeID
  let patches: MemberPatches
  private let backoff = Mutex(EntryPatchBackoff())

  init(_ member: PeerHello, patches: MemberPatches) {
    node = member.node
    self.patches = patches
  }

  /// Whether the member has missed so many patches in a row that it gets none for now.
  var isPaused: Bool { backoff.withLock { $0.isPaused(now: patches.now) } }

  func accepted(through last: LogIndex) { backoff.withLock { $0.accepted(through: last) } }

  func missed(through last: LogIndex) {
    patches.sent.fallbacks.add(1)
    backoff.withLock { $0.missed(through: last, now: patches.now) }
    if isPaused { patches.discard(for: node) }
  }

  /// Whether one of the entries may have a patch. Cheap enough for the node's thread.
  func mayPatch(_ entries: EncodedEntries) -> Bool {
    entries.payloadBytes >= EntryPatchQueue.minimumBytes && patches.hasPatches(for: node)
  }

  /// - Returns: `nil` if no entry has a patch.
  func shorten(_ element: PeerQueue.Element) async throws -> PatchedAppend? {
    guard let entries = element.entries, mayPatch(entries), case .raft(.append(var append)) = element.message
    else { return nil }
    append.entries = entries.entries
    let patched = try await MemberPatches.links.run { [self, append] in
      patches.shorten(append, for: node)
    }
    if patched != nil { backoff.withLock { $0.sent(through: entries.last.index) } }
    return patched
  }
}

extension PeerNetwork {
  /// Rebuilds an append from what this member has applied so far. It does not wait for more to be applied.
  /// - Returns: the leader's append, or after any failure one that makes the leader send the entries again.
  func rebuild(_ patched: PatchedAppend, on link: PeerLink) async -> Append {
    let counters = handlers.patches.received
    let rebuilt = try? await MemberPatches.links.run { [handlers] in
      try patched.rebuild { keyspace in
        guard let base = try handlers.storedEntries(keyspace) else {
          throw EntryPatch.Miss("this member has no keyspace \(keyspace)")
        }
        return base
      }
    }
    guard let rebuilt else {
      counters.fallbacks.add(1)
      link.queue.add(PeerQueue.Element(message: .patchMissed(patched.probe.previous.index)))
      return patched.probe
    }
    counters.add(patched, replacing: rebuilt)
    return rebuilt
  }
}

import StreamDiffCore
import StreamDiffSync
import StreamDiffWire

/// A member that reads patches, as the connection that sends it appends sees it.
struct PatchRecipient: Sendable {
  let node: NodeID
  let patches: MemberPatches

  /// Whether one of the entries may have a patch. Cheap enough for the node's thread.
  func mayPatch(_ entries: EncodedEntries) -> Bool {
    entries.payloadBytes >= EntryPatchQueue.minimumBytes && patches.hasPatches(for: node)
  }

  /// - Returns: `nil` if no entry has a patch.
  func shorten(_ element: PeerQueue.Element) async throws -> PatchedAppend? {
    guard let entries = element.entries, mayPatch(entries), case .raft(.append(var append)) = element.message
    else { return nil }
    append.entries = entries.entries
    return try await MemberPatches.links.run { [append] in patches.shorten(append, for: node) }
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

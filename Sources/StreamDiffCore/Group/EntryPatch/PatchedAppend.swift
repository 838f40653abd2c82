/// An append in which the operations of some entries travel as an `EntryPatch`. Raft never sees one.
///
/// A follower rebuilds entries from the content that it has applied, and does not wait for more. If it lacks a key, or
/// the result has a wrong SHA-256, it gives Raft an empty append that follows the lost entries. Raft refuses that like
/// any gap, and the leader sends them again without patches.
public struct PatchedAppend: Hashable, Sendable {
  /// Replaces the end of one entry's payload.
  package struct Patch: Hashable, Sendable {
    /// The entry's position in the append.
    package var position: Int
    /// The keyspace that holds the base.
    package var keyspace: KeyspaceName
    package var bytes: [UInt8]
    /// The SHA-256 of the complete payload.
    package var digest: Digest

    package init(position: Int, keyspace: KeyspaceName, bytes: [UInt8], digest: Digest) {
      (self.position, self.keyspace, self.bytes, self.digest) = (position, keyspace, bytes, digest)
    }
  }

  /// Bytes of all rebuilt payloads: an append has one entry of any size, or several of 1 MiB in all.
  private static let maximumBytes = Limits.messageBytes
  /// Bytes of all bases. Without this limit, the thousands of patches in one message could each read 8 MiB.
  private static let maximumBaseBytes = 8 * EntryPatch.maximumBaseBytes

  /// The payload of a patched entry ends before its operations.
  package private(set) var append: Append
  package private(set) var patches: [Patch] = []

  /// - Returns: `nil` unless the patches belong to entries of the append, in ascending order.
  package init?(_ append: Append, patches: [Patch]) {
    guard !patches.isEmpty, patches.allSatisfy({ append.entries.indices.contains($0.position) }),
      zip(patches, patches.dropFirst()).allSatisfy({ $0.position < $1.position })
    else { return nil }
    (self.append, self.patches) = (append, patches)
  }

  /// Replaces the operations for which `patch` returns one.
  /// - Returns: `nil` if there are none.
  package init?(shortening append: Append, patch: (OperationBatch) -> [UInt8]?) {
    self.append = append
    for (position, entry) in append.entries.enumerated()
    where entry.encoded.count >= EntryPatchQueue.minimumBytes {
      guard let batch = (try? Command(decoding: entry.encoded))?.patchableBatch, let bytes = patch(batch)
      else {
        continue
      }
      let payload = entry.payload
      patches.append(
        Patch(
          position: position, keyspace: batch.keyspace, bytes: bytes, digest: SHA256.digest(payload)))
      self.append.entries[position].payload = Array(payload.dropLast(batch.operations.bytes.count))
    }
    if patches.isEmpty { return nil }
  }

  /// Bytes of the patches.
  package var patchBytes: Int { patches.reduce(0) { $0 + $1.bytes.count } }
  /// Bytes of the payloads, without the operations that patches replace.
  package var plainBytes: Int { append.entries.reduce(0) { $0 + $1.encoded.count } }

  /// Rebuilds the leader's append exactly. Blocks.
  /// - Throws: if a base is missing or differs from the leader's, or a patch is damaged.
  package func rebuild(base: (KeyspaceName) throws -> some EntryPatchBase) throws -> Append {
    var (result, room, baseRoom) = (append, Self.maximumBytes, Self.maximumBaseBytes)
    for patch in patches {
      var payload = append.entries[patch.position].payload
      let limit = min(room, Limits.commandBytes - payload.count)
      payload += try EntryPatch.decode(
        patch.bytes, from: base(patch.keyspace), limit: limit, baseRoom: &baseRoom)
      guard SHA256.digest(payload) == patch.digest else {
        throw EntryPatch.Miss("the rebuilt entry does not have the leader's SHA-256")
      }
      room -= payload.count
      result.entries[patch.position].payload = payload
    }
    return result
  }

  /// What a follower gives Raft after a miss: the empty append with which the leader would ask for these entries.
  /// Raft refuses it unless the log has them, and the leader then resends them without waiting for a timeout.
  package var probe: Append {
    Append(term: append.term, previous: append.entries.last?.id ?? append.previous, commit: append.commit)
  }
}

extension Command {
  /// The batch of a session, whose operations end the payload.
  fileprivate var patchableBatch: OperationBatch? {
    switch self {
    case .operations(let batch), .draft(let batch): batch
    default: nil
    }
  }
}

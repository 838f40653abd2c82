import CStreamDiffProtos
import StreamDiffCore

extension PatchedAppend {
  init(_ message: Streamdiff__V1__PatchedAppend) throws(WireError) {
    guard let head = message.head?.pointee else {
      throw WireError(.malformed, "a patched append without its head")
    }
    let append = try Append(head, entries: message.entries, count: message.n_entries)
    var patches: [Patch] = []
    for index in 0..<message.n_patches {
      let patch = message.patches[index]!.pointee
      guard let keyspace = KeyspaceName(try ProtoCoding.string(patch.keyspace, "keyspace")),
        let digest = try ProtoCoding.digest(patch.sha256, "sha256")
      else { throw WireError(.malformed, "a patch needs a valid keyspace and a SHA-256") }
      patches.append(
        Patch(position: Int(patch.position), keyspace: keyspace, bytes: [UInt8](patch.patch), digest: digest))
    }
    guard let patched = PatchedAppend(append, patches: patches) else {
      throw WireError(.malformed, "the patches of an append do not match its entries")
    }
    self = patched
  }

  func fill(_ message: inout Streamdiff__V1__PatchedAppend, _ arena: inout MessageArena) {
    message.head = append.head(&arena)
    message.n_entries = append.entries.count
    message.entries = arena.messages(append.entries, streamdiff__v1__peer_entry__init) {
      message, entry, arena in
      message.term = entry.term.rawValue
      message.payload = arena.bytes(entry.payload)
    }
    message.n_patches = patches.count
    message.patches = arena.messages(patches, streamdiff__v1__entry_patch__init) { message, patch, arena in
      message.position = UInt32(patch.position)
      message.keyspace = arena.string(patch.keyspace.description)
      message.patch = arena.bytes(patch.bytes)
      message.sha256 = arena.bytes(patch.digest.bytes)
    }
  }
}

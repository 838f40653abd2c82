import CStreamDiffProtos
package import NIOCore
package import StreamDiffCore

/// Asks another member for a patch, in `Peer/Patch`.
package struct PatchRequest: WireMessage {
  package var keyspace: KeyspaceName
  package var from: Digest
  package var to: Digest
  package var omitted: Set<[UInt8]> = []
  /// Whether a receiver waits for the patch.
  package var isAwaited: Bool = true

  package init(keyspace: KeyspaceName, from: Digest, to: Digest) {
    (self.keyspace, self.from, self.to) = (keyspace, from, to)
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__patch_request__unpack) { message throws(WireError) in
      guard let keyspace = KeyspaceName(try ProtoCoding.string(message.keyspace, "keyspace")),
        let from = try ProtoCoding.digest(message.from_root, "from_root"),
        let to = try ProtoCoding.digest(message.to_root, "to_root")
      else { throw WireError(.malformed, "a request for a patch needs a keyspace and two roots") }
      var request = Self(keyspace: keyspace, from: from, to: to)
      request.omitted = Set((0..<message.n_omitted).map { [UInt8](message.omitted[$0]) })
      request.isAwaited = message.awaited != 0
      return request
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__PatchRequest(), streamdiff__v1__patch_request__init) {
      message, arena in
      message.keyspace = arena.string(keyspace.description)
      message.from_root = arena.bytes(from.bytes)
      message.to_root = arena.bytes(to.bytes)
      message.n_omitted = omitted.count
      message.omitted = arena.array(copying: omitted.map { arena.bytes($0) })
      message.awaited = isAwaited ? 1 : 0
      FormerRelease.announce(in: &message)
    }
  }
}

/// A part of the answer: the progress of the encoding, or the next bytes of the patch.
package struct PatchReply: WireMessage {
  /// Rises while the encoder works.
  package var steps: UInt64 = 0
  /// With data, its `output` is the size of the whole patch.
  package var progress: RootPatchProgress = RootPatchProgress()
  package var checksum: CRC32C = .empty
  package var data: [UInt8] = []

  package init() {}

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__patch_reply__unpack) { message throws(WireError) in
      guard max(message.content, message.output, message.unaided) < 1 << 48 else {
        throw WireError(.malformed, "the progress of an encoding is out of range")
      }
      var reply = Self()
      reply.steps = message.steps
      reply.progress = RootPatchProgress(
        content: Int(message.content), output: Int(message.output), unaided: Int(message.unaided))
      reply.checksum = CRC32C(rawValue: message.checksum)
      reply.data = [UInt8](message.data)
      return reply
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__PatchReply(), streamdiff__v1__patch_reply__init) {
      message, arena in
      message.steps = steps
      message.content = UInt64(progress.content)
      message.output = UInt64(progress.output)
      message.unaided = UInt64(progress.unaided)
      message.checksum = checksum.rawValue
      message.data = arena.bytes(data)
    }
  }
}

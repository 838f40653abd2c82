import NIOCore
import StreamDiffCore
import StreamDiffWire

extension EntryPoints {
  static let entryPatches = [
    // A peer message, through its decoder and the follower's check.
    EntryPoint(
      "patched-append",
      seeds: { [Array(buffer: PeerMessage.patchedAppend(PatchSample.shared.patched).encode())] }
    ) {
      input, seen in
      guard case .patchedAppend(let patched) = try PeerMessage(decoding: ByteBuffer(bytes: input)) else {
        return
      }
      guard let append = try? patched.rebuild(base: { _ in PatchSample.shared.base }) else { return }
      for patch in patched.patches {
        try require(
          append.entries[patch.position].payload == PatchSample.shared.payload, "a wrong entry was accepted")
      }
      seen.note(count: append.entries.count)
    },
    // The layout of a patch, which gets a valid checksum, before the sample's frames.
    EntryPoint("entry-patch-layout", seeds: { [PatchSample.shared.layout] }) { input, seen in
      let layout = PackedWriter(bytes: input).compressed
      guard layout.count < 1 << 14 else { return }
      let length = [UInt8(layout.count & 0x7f) | 0x80, UInt8(layout.count >> 7)]
      let sample = PatchSample.shared
      let limit = sample.payload.count
      var baseRoom = EntryPatch.maximumBaseBytes
      guard
        let bytes = try? EntryPatch.decode(
          length + layout + sample.frames, from: sample.base, limit: limit, baseRoom: &baseRoom)
      else {
        return
      }
      try require(bytes.count <= limit, "the output exceeds its limit")
      seen.note(count: bytes.count)
    },
  ]
}

private struct SampleBase: EntryPatchBase {
  let entries: [[UInt8]: [UInt8]]

  func records(in ranges: [(lower: [UInt8], upper: [UInt8]?)], limit: Int) -> [DigestRecord] {
    ranges.flatMap { range in entries.filter { KeyRange(from: range.lower, to: range.upper).contains($0.key) }
    }
    .prefix(limit).map {
      DigestRecord(key: $0.key, digest: SHA256.digest($0.value), valueBytes: $0.value.count)
    }
  }

  func values(of keys: [[UInt8]]) -> [[UInt8]?] { keys.map { entries[$0] } }
}

/// A command that replaces a file's only piece. Its patch has every kind of reference.
private struct PatchSample {
  static let shared: PatchSample = {
    do { return try PatchSample() } catch { preconditionFailure("the patch sample is invalid: \(error)") }
  }()

  let base: SampleBase
  let payload: [UInt8]
  let patched: PatchedAppend
  /// The patch's layout, uncompressed, and the bytes after it.
  let layout: [UInt8]
  let frames: [UInt8]

  private init() throws {
    let key = { (piece: [UInt8]) in [97, 0, 2] + SHA256.digest(piece).bytes }
    let old = (UInt8(0)..<16).flatMap { SHA256.digest([$0]).bytes }
    let new = old + [1, 2, 3]
    base = SampleBase(entries: [key(old): old, [97, 0]: key(old)])
    let operations = try EncodedOperations([
      Operation(key: key(new), expectation: .absent, change: .put(value: new)),
      Operation(key: [97, 0], expectation: .digest(SHA256.digest(key(old))), change: .put(value: key(new))),
      Operation(key: key(old), expectation: .digest(SHA256.digest(old)), change: .delete),
    ])
    var selector = BaseSelector(kind: .directory)
    let patch = try EntryPatch.encode(
      operations, against: selector.select(for: operations, in: base), in: base)
    payload = Command.operations(OperationBatch(keyspace: .default, kind: .directory, operations: operations))
      .encode()
    let entry = LogEntry(index: LogIndex(1), term: Term(1), payload: payload)
    let append = Append(term: Term(1), previous: .zero, commit: .zero, entries: [entry])
    guard let patch, let patched = PatchedAppend(shortening: append, patch: { _ in patch }) else {
      preconditionFailure("the sample has no patch")
    }
    self.patched = patched
    // Both lengths take one byte, and a CRC precedes the second.
    let end = 1 + Int(patch[0])
    layout = try PrefixCodec.decompress(Array(patch[6..<end]), prefix: [], plainBytes: Int(patch[5]))
    frames = Array(patch[end...])
  }
}

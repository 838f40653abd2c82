import StreamDiffCore
import StreamDiffService

extension EntryPoints {
  static let rootPatches = [
    EntryPoint("root-patch", seeds: { [PatchBase.patch(plan: PatchBase.plan.encoded)] }) { input, seen in
      try PatchBase.decode(input, &seen)
    },
    // The plan of one frame, which gets a valid SHA-256.
    EntryPoint("root-patch-plan", seeds: { [PatchBase.plan.encoded] }) { input, seen in
      try PatchBase.decode(PatchBase.patch(plan: input), &seen)
      let plan = try RootPatchPlan(decoding: input)
      try require((try? RootPatchPlan(decoding: plan.encoded)) == plan, "a plan changes when encoded")
    },
    // The file of a history, which gets a valid checksum.
    EntryPoint("patch-history", seeds: { [PatchBase.history.encoded.dropLast(4)] }) { input, seen in
      let history = try PatchHistory(decoding: input + [UInt8](littleEndian: CRC32C(input).rawValue))
      try require(
        try PatchHistory(decoding: history.encoded).encoded == history.encoded,
        "a history changes when encoded")
      seen.note(count: history.steps.count)
    },
    EntryPoint("dense-frame", seeds: { [DenseSample.seed] }) { input, seen in
      try DenseSample.decode(input, &seen)
    },
    // The gaps and differences of a frame, which get valid zstd frames.
    EntryPoint("dense-edits", seeds: { [[0, 255, 7, 254, 1, 2, 3]] }) { input, seen in
      try DenseSample.decode(DenseSample.frame(edits: Array(input.prefix(200))), &seen)
    },
    EntryPoint(
      "word-frame",
      seeds: { [2, 4].compactMap { try? WordSample.frame(width: $0, planes: [1, 2, 255, 7]) } }
    ) {
      input, seen in
      try DenseSample.decode(input, &seen)
    },
    // The word size and the planes of a frame, which get valid zstd frames.
    EntryPoint("word-planes", seeds: { [[2, 0, 1, 255, 254], [4, 3, 128]] }) { input, seen in
      let frame = try WordSample.frame(width: Int(input.first ?? 0) % 6, planes: Array(input.dropFirst()))
      try DenseSample.decode(frame, &seen)
    },
  ]
}

/// Word frames for the prefix and the size of `DenseSample`.
private enum WordSample {
  /// A frame with runs of 64 and 32 bytes. The planes repeat these bytes.
  static func frame(width: Int, planes: [UInt8]) throws -> [UInt8] {
    var frame: [UInt8] = [0xDF, 2, 3, 100, 64, 9, 1, 32, UInt8(width)]
    for plane in 0..<width {
      let bytes = (0..<96 / width).map {
        planes.isEmpty ? 0 : planes[(plane * 96 / width + $0) % planes.count]
      }
      let packed = try PrefixCodec.compress(bytes, prefix: [], level: 1)
      frame += [UInt8(packed.count)] + packed
    }
    return try frame + PrefixCodec.compress([UInt8](repeating: 7, count: 4608 - 96), prefix: [], level: 1)
  }
}

/// New bytes that start with a header, and then differ from the prefix in every eighth byte.
private enum DenseSample {
  private static let prefix = (UInt8(0)..<128).flatMap { SHA256.digest([$0]).bytes }
  private static let plain =
    [UInt8](repeating: 7, count: 512) + prefix.enumerated().map { $0 % 8 == 0 ? $1 &+ 1 : $1 }

  static let seed: [UInt8] = {
    guard let frame = try? DenseCodec.compress(plain, prefix: prefix, level: 1), frame.kind == .dense
    else {
      preconditionFailure("the sample has no dense edits")
    }
    return frame.bytes
  }()

  /// A frame with one run of 4,096 bytes. The first half of `edits` is its gaps, and the rest its differences.
  static func frame(edits: [UInt8]) throws -> [UInt8] {
    var frame: [UInt8] = [0xDE, 1, 0, 0, 0x80, 0x20]
    for stream in [edits.prefix((edits.count + 1) / 2), edits.suffix(edits.count / 2)] {
      let packed = try PrefixCodec.compress(Array(stream), prefix: [], level: 1)
      frame += [UInt8(stream.count), UInt8(packed.count)] + packed
    }
    return try frame + PrefixCodec.compress(Array(plain[..<512]), prefix: [], level: 1)
  }

  static func decode(_ frame: [UInt8], _ seen: inout Observation) throws {
    let decoded = try DenseCodec.decompress(frame, prefix: prefix, plainBytes: plain.count)
    try require(decoded.count == plain.count, "the output does not have the announced size")
    seen.note(count: zip(decoded, plain).count { $0 != $1 })
  }
}

/// Two files of two pieces each, and two other entries.
private struct PatchBase: DeltaBase {
  private static let shared = PatchBase()
  private static let root = SHA256.digest([])
  private static let data: [UInt8] = [1, 2, 3, 4, 5, 6]
  private static let outputLimit = 4096

  /// Has every kind of step.
  static let plan: RootPatchPlan = {
    var plan = RootPatchPlan()
    plan.isLast = true
    plan.references = [.init(key: [97, 0], pieces: [1..<2])]
    plan.steps = [
      .put(key: [1], bytes: 2, replaces: true), .delete(key: [2]),
      .beginFile(key: [97, 0], head: [1, 1, 0, 0, 1]),
      .keep(pieces: 0..<1), .hold(true), .cut(bytes: 3), .hold(false), .take(pieces: 0..<1), .piece(bytes: 1),
      .again(piece: 1), .source(key: [98, 0]),
      .keep(pieces: 0..<2), .endFile, .deleteAll(prefix: [98, 0]),
    ]
    return plan
  }()

  static let history: PatchHistory = {
    var history = PatchHistory(keyspace: 1, stateNumber: 0, startingAt: .init([], keep: 2, at: .zero))
    var sample = ChangeSample()
    sample.add(from: nil, to: DigestRecord(key: [1], digest: root, valueBytes: 9), in: .plain)
    let header = RootPatchHeader(kind: .directory, from: root, to: .empty, totals: RootPatchTotals())
    let footprint = PatchFootprint([.init(path: [97], before: 5)])
    history.add(
      .of(RootPatch(header: header, bytes: [], sample: sample), at: LogIndex(1), footprint: footprint))
    return history
  }()

  /// The totals of `plan`, so that the seeds are complete patches.
  private static let totals: RootPatchTotals = {
    var (limit, totals) = (RootPatchTotals(), RootPatchTotals())
    limit.add(put: DigestRecord(key: [], digest: root, valueBytes: outputLimit))
    var decoder = RootPatchDecoder(base: shared, root: root, kind: .directory)
    do {
      try decoder.decode(patch(plan: plan.encoded, totals: limit)) { change in
        if let put = change.put { totals.add(put: put.record) } else { totals.add(deletionOf: change.key) }
      }
    } catch { preconditionFailure("the sample patch is invalid: \(error)") }
    return totals
  }()

  private var entries: [[UInt8]: [UInt8]] = [[1]: [1], [2]: [2]]

  private init() {
    for name: UInt8 in [97, 98] {
      var record: [UInt8] = [1, 1, 0, 0, 1, 0] + [UInt8](littleEndian: UInt64(4))
      record.append(littleEndian: UInt32(2))
      for piece: [UInt8] in [[name, 1], [name, 2]] {
        entries[DirectoryKey.piece([name], SHA256.digest(piece))] = piece
        record += SHA256.digest(piece).bytes + [UInt8](littleEndian: UInt32(2))
      }
      entries[[name, 0]] = record
    }
  }

  static func patch(plan: [UInt8], totals: RootPatchTotals = totals) -> [UInt8] {
    let header = RootPatchHeader(
      kind: .directory, from: root, to: KeyspacePosition(root: root, entries: 1, bytes: outputLimit),
      totals: totals)
    var writer = RootPatchFrameWriter(after: header)
    return header.encoded + ((try? writer.frame(plan: plan, data: data, prefix: [], level: 1)) ?? [])
  }

  static func decode(_ patch: [UInt8], _ seen: inout Observation) throws {
    var decoder = RootPatchDecoder(base: shared, root: root, kind: .directory, outputLimit: outputLimit)
    var keys: Set<[UInt8]> = []
    var written = 0
    defer { seen.note(count: keys.count) }
    try decoder.decode(patch) { change in
      try require(keys.insert(change.key).inserted, "a key changes twice")
      try require(1...Limits.keyBytes ~= change.key.count, "a key has no valid length")
      guard let (record, value) = change.put else { return }
      written += record.key.count + record.valueBytes
      try require(written <= outputLimit, "the output exceeds its limit")
      let bytes: [UInt8]? =
        switch value {
        case .bytes(let bytes): bytes
        case .copy(let source): shared.entries[source]
        }
      var hash = SHA256()
      let digest = bytes.map { EntryDigest.of(key: change.key, value: $0, using: &hash) }
      try require(digest == record.digest, "a value does not have its digest")
    }
    try decoder.finish()
  }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]) {
    let found = entries.filter { KeyRange(from: lower, to: upper).contains($0.key) }
    for (key, value) in found.sorted(by: { KeyOrder.precedes($0.key, $1.key) }).prefix(limit) {
      records.append(DigestRecord(key: key, digest: SHA256.digest(key), valueBytes: value.count))
    }
  }

  func readValues(of keys: [[UInt8]], _ visit: (Int, RawSpan) throws -> Void) throws {
    for (index, key) in keys.enumerated() {
      guard let value = entries[key] else { throw SyncLocalError(.sourceChanged, "a value is missing") }
      try visit(index, value.span.bytes)
    }
  }

  func expectations(of keys: [[UInt8]]) -> [Expectation] { keys.map { _ in .any } }
}

extension RootPatchFrameWriter {
  fileprivate mutating func frame(plan: [UInt8], data: [UInt8], prefix: [UInt8], level: Int32)
    throws(CodecError)
    -> [UInt8]
  {
    let packed =
      data.isEmpty ? [] : try Self.pack(data, prefix: prefix, level: level, effort: .thorough).bytes
    return try frame(plan: plan, data: data, packedData: packed, level: level)
  }
}

import StreamDiffCore

extension EntryPoints {
  static let deltas = [
    // An operation stream with groups, through the chunk reader and the decoder.
    EntryPoint("delta-groups", seeds: { [DeltaSample.shared.stream] }) { input, seen in
      let sample = DeltaSample.shared
      let header = ChunkHeader(
        firstOrdinal: Ordinal(1), plainLength: UInt32(input.count), plainCRC: CRC32C(input), wireCRC: .empty)
      var chunk = Chunk(header: header, sequence: 1, isLast: false, payload: input)
      chunk.header.wireCRC = chunk.computedWireCRC
      var reader = ChunkReader()
      for case .group(let group, _) in try reader.receive(chunk, takesDeltas: true) {
        seen.note(count: try sample.check(group))
      }
    },
    // The body of one group, so that its length may change.
    EntryPoint("delta-decoder", seeds: { [DeltaSample.shared.group.body] }) { input, seen in
      let sample = DeltaSample.shared
      seen.note(count: try sample.check(DeltaGroup(count: sample.group.count, body: input)))
    },
    // The content of an outline, which gets a valid checksum.
    EntryPoint("pull-outline", seeds: { [[1, 0, 0, 2, 97, 0, 1, 0, 2, 98, 0, 2, 1, 2, 99, 0]] }) {
      input, seen in
      let outline = try ChangeOutline(decoding: PackedWriter(bytes: input).compressed)
      try require(try ChangeOutline(decoding: outline.encoded) == outline, "an outline changes when encoded")
      seen.note(count: outline.changes.count)
    },
    EntryPoint(
      "patch-question", seeds: { [[1, 2, 9, 9, 0, 2, 97, 0, 0, 1, 2, 98, 0, 1, 1, 2, 3, 4, 5, 6, 7, 8]] }
    ) {
      input, seen in
      let question = try PatchQuestion(decoding: PackedWriter(bytes: input).compressed)
      try require(
        try PatchQuestion(decoding: question.encoded) == question, "a question changes when encoded")
      seen.note(count: try question.read(answer: question.answer { _ in nil }).count)
    },
    // The same with coarse and fine blocks, and packed literals.
    EntryPoint("delta-packed", seeds: { [DeltaSample.fine.group.body] }) { input, seen in
      let sample = DeltaSample.fine
      seen.note(count: try sample.check(DeltaGroup(count: sample.group.count, body: input)))
    },
    // The first byte selects the message. The rest is its content, which gets a valid checksum.
    EntryPoint("delta-messages", seeds: { DeltaSample.messages }) { input, seen in
      let content = Array(input.dropFirst())
      let message = PackedWriter(bytes: content).compressed
      switch (input.first ?? 0) % 4 {
      case 0:
        let request = try SignatureRequest(decoding: message)
        try require(
          (try? SignatureRequest(decoding: request.encoded)) == request, "a request changes when encoded")
        seen.note(count: request.parts.count)
        for case .blocks(let runs) in request.parts.map(\.source) {
          seen.note(count: DeltaSample.fine.refine(runs).count)
        }
      case 1: seen.note(count: try DeltaSample.shared.request.hashes(in: message).joined().count)
      case let kind:
        var frontier = Frontier(request: 1)
        frontier.packedKeys = kind == 2 ? message : content
        let keys = try frontier.unpackedKeys()
        try require(keys.allSatisfy { 1...Limits.keyBytes ~= $0.key.count }, "a key has no valid length")
        seen.note(count: keys.count)
      }
    },
  ]
}

/// A file that was renamed and changed. Its group has every kind of instruction.
private struct DeltaSample: DeltaBase {
  static let shared = make(isFine: false)
  static let fine = make(isFine: true)

  private static func make(isFine: Bool) -> DeltaSample {
    do { return try DeltaSample(isFine: isFine) } catch {
      preconditionFailure("the delta sample is invalid: \(error)")
    }
  }

  static let messages: [[UInt8]] = [
    [0, 1, 2, 3, 4, 5, 6, 7, 8, 3, 0, 0, 1, 97, 0, 9, 5, 1, 1, 1, 98, 1, 4, 3, 2, 1, 0, 1, 6, 2, 1, 1, 6],
    [0, 1, 2, 3, 4, 5, 6, 7, 8, 2, 2, 0, 4, 19, 3, 2, 1, 2, 3, 1, 0, 0, 3],
    [1, 2, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10], [2, 0, 2, 97, 98, 1, 1, 99],
    [3] + PackedWriter(bytes: [0, 2, 97, 98]).compressed,
  ]

  private let old: [[UInt8]: [UInt8]]
  private let new: [[UInt8]: [UInt8]]
  private var memory = DeltaMemory()
  let request: SignatureRequest
  private(set) var group = DeltaGroup(count: 0, body: [])
  private(set) var stream: [UInt8] = []

  private init(isFine: Bool) throws {
    func key(_ path: UInt8, _ value: [UInt8], tag: UInt8 = 2) -> [UInt8] {
      [path, 0, tag] + SHA256.digest(value).bytes
    }
    let before = (UInt8(0)..<(isFine ? 255 : 48)).flatMap { SHA256.digest([$0]).bytes }
    let after = before + (isFine ? [UInt8](repeating: 7, count: 400) : [1, 2, 3])
    let moved: [UInt8] = [4, 5]
    let kept: [UInt8] = [6]
    let page: [UInt8] = [after, moved, kept].flatMap {
      SHA256.digest($0).bytes + [UInt8](littleEndian: UInt32($0.count))
    }
    let new = [key(98, after): after, key(98, moved): moved, key(98, page, tag: 1): page]
    var plan = new.map { PlannedOperation(key: $0, change: .put(valueBytes: $1.count), expectation: .absent) }
    for value in [before, moved] {
      plan.append(
        PlannedOperation(
          key: ContentID.shortened(key(97, value)), change: .delete, expectation: .digest(.withheld)))
    }
    plan.sort { KeyOrder.precedes($0.key, $1.key) }
    var files = ChangedFiles(memory: .max)
    files.add(plan)
    var planner = DeltaPlanner(files: files, salt: 1, hashBytes: 5)
    var batch = planner.plan(plan, effort: .full)
    batch.request.parts[0].isCoarse = isFine
    old = [key(97, before): before, key(97, moved): moved, key(98, kept): kept]
    request = batch.request
    self.new = new
    let hashes = memory.blocks.sign(
      before.span.bytes, of: key(97, before), limit: .max, size: request.parts[0].blockSize, salt: 1,
      hashBytes: 5)
    var encoder = DeltaEncoder()
    let matched = try encoder.match(
      batch, values: batch.keysToRead.compactMap { new[$0] }, signatures: request.response([hashes]))
    var fineSignatures: [UInt8]?
    if case .blocks(let runs) = matched.request.parts.first?.source {
      var budget = DeltaLimits.signedBytes
      let base = self
      fineSignatures = matched.request.response([
        memory.refine(runs, in: base, salt: 1, hashBytes: 5, budget: &budget)
      ])
    }
    group = try encoder.encode(
      matched, signatures: fineSignatures, groupBytes: .max, packingLevel: isFine ? 3 : nil
    ).groups[0]
    try require(group.isPacked == isFine && (fineSignatures != nil) == isFine, "it is of the wrong kind")
    var writer = ChunkWriter()
    writer.append(group)
    try writer.append(deleting: [1], expecting: .any)
    writer.append(group)
    stream =
      try writer.nextChunk(settings: ChunkSettings(bytes: 4096, encoding: .plain), flush: true)?.payload ?? []
    try require(try check(group) > moved.count, "it reuses no block")
  }

  func refine(_ runs: [Range<Int>]) -> [UInt64] {
    var memory = memory
    var budget = DeltaLimits.signedBytes
    return memory.refine(runs, in: self, salt: 1, hashBytes: 5, budget: &budget)
  }

  /// Rebuilds a group. No mutation can forge its SHA-256, so every value must be the sender's.
  /// - Returns: the bytes reused.
  func check(_ group: DeltaGroup) throws -> Int {
    var memory = memory
    let (rebuilt, reusedBytes) = try DeltaDecoder.rebuild(group, from: self, memory: &memory)
    try require(rebuilt.bytes.count <= ChunkReader.runBytes, "the output is too long for a command")
    try require(rebuilt.operations.count == group.count, "the group has another number of operations")
    for operation in rebuilt.operations {
      guard case .put(let value) = operation.change else { continue }
      try require(value == new[operation.key], "a wrong value was accepted")
    }
    return reusedBytes
  }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]) {
    let found = old.filter { KeyRange(from: lower, to: upper).contains($0.key) }
    for (key, value) in found.sorted(by: { KeyOrder.precedes($0.key, $1.key) }).prefix(limit) {
      records.append(DigestRecord(key: key, digest: SHA256.digest(key), valueBytes: value.count))
    }
  }

  func readValues(of keys: [[UInt8]], _ visit: (Int, RawSpan) throws -> Void) throws {
    for (index, key) in keys.enumerated() {
      let value = old[key] ?? []
      try visit(index, value.span.bytes)
    }
  }

  func expectations(of keys: [[UInt8]]) -> [Expectation] { keys.map { _ in .any } }
}

import StreamDiffCore
import Testing

/// Changed values of a plain keyspace, sent with packed literals and with two block sizes.
@Suite struct FineDeltaTests {
  private struct Receiver: DeltaBase {
    var values: [[UInt8]: [UInt8]]

    func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord])
    {}
    func expectations(of keys: [[UInt8]]) -> [StreamDiffCore.Expectation] { keys.map { _ in .any } }

    func readValues(of keys: [[UInt8]], _ visit: (Int, RawSpan) throws -> Void) throws {
      for (index, key) in keys.enumerated() {
        let value = values[key] ?? []
        try visit(index, value.span.bytes)
      }
    }
  }

  /// Text with a vocabulary of its own, and a copy with scattered edits from that vocabulary.
  private static func versions(_ random: inout SplitMix64) -> (old: [UInt8], new: [UInt8]) {
    let words = (0..<150).map { _ in (0..<12).map { _ in UInt8.random(in: 0...255, using: &random) } }
    func text(_ count: Int) -> [UInt8] {
      (0..<count).flatMap { _ in words[Int.random(in: 0..<150, using: &random)] }
    }
    let old = text(.random(in: 3000...8000, using: &random))
    var new = old
    for _ in 0..<5 {
      let start = Int.random(in: 0..<new.count - 300, using: &random)
      new.replaceSubrange(
        start..<start + .random(in: 0...300, using: &random), with: text(.random(in: 0...20, using: &random)))
    }
    return (old, new)
  }

  /// Sends each value in a batch of its own, and matches all of them before it encodes the first.
  /// - Parameter damage: changes the receiver's values after they were signed.
  /// - Returns: the bytes in both directions.
  private func transfer(
    seed: Int, _ refinement: DeltaRefinement, damage: (inout Receiver) -> Void = { _ in }
  ) throws -> Int {
    var random = SplitMix64(seed: UInt64(seed))
    let versions = (0..<3).map { _ in Self.versions(&random) }
    var receiver = Receiver(
      values: Dictionary(uniqueKeysWithValues: versions.enumerated().map { ([UInt8($0)], $1.old) }))
    var planner = DeltaPlanner(files: nil, salt: UInt64(seed))
    planner.refines = refinement.usesTwoSizes
    var (encoder, memory, bytes) = (DeltaEncoder(), DeltaMemory(), 0)
    func exchange(_ sent: SignatureRequest) throws -> [UInt8]? {
      guard !sent.parts.isEmpty else { return nil }
      let request = try SignatureRequest(decoding: sent.encoded)
      #expect(request.parts.allSatisfy { $0.hash == .xxh3 })
      var budget = DeltaLimits.signedBytes
      let response = request.response(
        request.parts.map { part in
          if case .blocks(let runs) = part.source {
            return memory.refine(
              runs, in: receiver, hash: part.hash, salt: request.salt, hashBytes: part.hashBytes,
              budget: &budget)
          }
          guard case .value(let key) = part.source, let value = receiver.values[key] else { return [] }
          return memory.blocks.sign(
            value.span.bytes, of: key, limit: part.count, size: part.blockSize, hash: part.hash,
            salt: request.salt,
            hashBytes: part.hashBytes)
        })
      bytes += sent.encoded.count + response.count
      return response
    }
    var matched: [(DeltaEncoder.Matched, [UInt8]?)] = []
    for (key, value) in versions.map(\.new).enumerated() {
      let put = PlannedOperation(key: [UInt8(key)], change: .put(valueBytes: value.count), expectation: .any)
      let batch = planner.plan([put], effort: .full)
      let first = try encoder.match(batch, values: [value], signatures: exchange(batch.request))
      #expect(first.request.parts.isEmpty != refinement.usesTwoSizes)
      matched.append((first, try exchange(first.request)))
    }
    damage(&receiver)
    for ((batch, signatures), value) in zip(matched, versions.map(\.new)) {
      let group = try encoder.encode(
        batch, signatures: signatures, groupBytes: .max, packingLevel: refinement.packingLevel,
        packingEffort: refinement.packingEffort
      ).groups[0]
      #expect(group.isPacked == (refinement.packingLevel != nil))
      let rebuilt = try DeltaDecoder.rebuild(group, from: receiver, memory: &memory).operations.operations
      #expect(rebuilt.map(\.change) == [.put(value: value)], "seed \(seed)")
      // An ordinary group is compressed by the session's codec.
      bytes += min(group.body.count, PackedWriter(bytes: group.body).compressed.count)
    }
    return bytes
  }

  @Test("each refinement rebuilds the values, and sends fewer bytes")
  func savings() throws {
    func total(_ refinement: DeltaRefinement) throws -> Double {
      Double(try (0..<8).reduce(0) { $0 + (try transfer(seed: $1, refinement)) })
    }
    let ordinary = try total(DeltaRefinement())
    let packed = try total(DeltaRefinement(packingLevel: 3))
    #expect(packed < 0.8 * ordinary)
    #expect(try total(DeltaRefinement(packingLevel: 3, packingEffort: .quick)) < 0.85 * ordinary)
    #expect(try total(DeltaRefinement(usesTwoSizes: true)) < 0.9 * ordinary)
    #expect(try total(DeltaRefinement(packingLevel: 3, usesTwoSizes: true)) < 0.9 * packed)
  }

  @Test("a base that changes after it was signed gives no wrong value", arguments: 0..<4)
  func changedBase(seed: Int) {
    let error = #expect(throws: SyncProtocolError.self) {
      try transfer(seed: seed, DeltaRefinement(packingLevel: 3, usesTwoSizes: true)) {
        $0.values[[1]]?.reverse()
      }
    }
    #expect(error?.code == .dataLoss)
  }
}

import StreamDiffCore
import Testing
@testable import CoreSupport

private typealias Change = StreamDiffCore.Operation

/// A keyspace in memory.
private struct Store: EntryPatchBase {
  var entries: [[UInt8]: [UInt8]] = [:]

  func digest(of key: [UInt8]) -> Digest {
    var hash = SHA256()
    return EntryDigest.of(key: key, value: entries[key] ?? [], using: &hash)
  }

  func records(in ranges: [(lower: [UInt8], upper: [UInt8]?)], limit: Int) -> [DigestRecord] {
    let keys = entries.keys.sorted(by: KeyOrder.precedes)
    return ranges.flatMap { keys.filter(KeyRange(from: $0.lower, to: $0.upper).contains) }.prefix(limit)
      .map { DigestRecord(key: $0, digest: digest(of: $0), valueBytes: entries[$0]?.count ?? 0) }
  }

  func values(of keys: [[UInt8]]) -> [[UInt8]?] { keys.map { entries[$0] } }

  func put(_ key: [UInt8], _ value: [UInt8]) -> Change {
    Change(
      key: key, expectation: entries[key] == nil ? .absent : .digest(digest(of: key)),
      change: .put(value: value))
  }

  func delete(_ key: [UInt8]) -> Change {
    Change(key: key, expectation: .digest(digest(of: key)), change: .delete)
  }

  mutating func apply(_ operations: [Change]) {
    for operation in operations {
      if case .put(let value) = operation.change {
        entries[operation.key] = value
      } else {
        entries[operation.key] = nil
      }
    }
  }
}

/// A file of incompressible pieces.
private struct File {
  var path: String
  var pieces: [[UInt8]]

  var recordKey: [UInt8] { Array(path.utf8) + [0] }
  var keys: [[UInt8]] { pieces.map { recordKey + [2] + SHA256.digest($0).bytes } }
  var list: [UInt8] { pieces.flatMap { SHA256.digest($0).bytes + [UInt8](littleEndian: UInt32($0.count)) } }

  func puts(into store: Store) -> [Change] { zip(keys, pieces).map(store.put) + [store.put(recordKey, list)] }

  /// Inserts a byte into each piece.
  func edited(using random: inout SplitMix64) -> File {
    var file = self
    for index in pieces.indices {
      file.pieces[index].insert(7, at: .random(in: 0..<pieces[index].count, using: &random))
    }
    return file
  }
}

/// A leader in one round of a push, and a follower that applies each command at once.
private struct Round {
  let base: Store
  var follower: Store
  var selector: BaseSelector

  init(_ base: Store, kind: KeyspaceKind = .directory) {
    (self.base, follower, selector) = (base, base, BaseSelector(kind: kind))
  }

  init(_ file: File) {
    var store = Store()
    store.apply(file.puts(into: store))
    self.init(store)
  }

  mutating func encode(_ changes: [Change]) throws -> (whole: Append, patched: PatchedAppend?) {
    let operations = try EncodedOperations(changes)
    let patch = try EntryPatch.encode(
      operations, against: selector.select(for: operations, in: base), in: base)
    let batch = OperationBatch(keyspace: .default, kind: .directory, operations: operations)
    let entries = [Command.noop, .operations(batch)].enumerated().map {
      LogEntry(index: LogIndex(UInt64($0 + 6)), term: Term(2), payload: $1.encode())
    }
    let append = Append(
      term: Term(2), previous: EntryID(LogIndex(5), term: Term(1)), commit: LogIndex(4), entries: entries)
    return (append, PatchedAppend(shortening: append) { _ in patch })
  }

  /// - Returns: the bytes that travel, as a share of the command's.
  mutating func replicate(_ changes: [Change]) throws -> Double {
    let (whole, patched) = try encode(changes)
    defer { follower.apply(changes) }
    guard let patched else { return 1 }
    #expect(try patched.rebuild { _ in follower } == whole)
    return Double(patched.patchBytes) / Double(whole.entries[1].payload.count)
  }
}

@Suite struct EntryPatchTests {
  private func file(pieces: Int, _ random: inout SplitMix64) -> File {
    File(path: "old/file", pieces: (0..<pieces).map { _ in random.bytes(1000) })
  }

  @Test("a follower rebuilds any operations exactly", arguments: 0..<20)
  func roundTrip(seed: Int) throws {
    var random = SplitMix64(seed: seed)
    var store = Store()
    // Some keys of a plain keyspace look like pieces and short keys, and some are prefixes of others.
    let keys: [[UInt8]] = (0..<30).map { _ in
      [97, 0, .random(in: 1...2, using: &random)]
        + random.bytes([0, 1, 6, 32].randomElement(using: &random) ?? 0)
    }
    for key in keys.prefix(20) { store.entries[key] = random.bytes(.random(in: 0...600, using: &random)) }
    var round = Round(store, kind: seed.isMultiple(of: 2) ? .plain : .directory)
    var shares: [Double] = []
    for _ in 0..<3 {
      let changes = keys.shuffled(using: &random).prefix(12).map { key in
        Int.random(in: 0..<4, using: &random) == 0
          ? store.delete(key)
          : store.put(key, (store.entries[key] ?? []) + random.bytes(.random(in: 0...20, using: &random)))
      }
      shares.append(try round.replicate(changes))
    }
    #expect(shares[0] < 1)
  }

  @Test("dense edits cost a few bytes each")
  func denseEdits() throws {
    var random = SplitMix64(seed: 1)
    let old = file(pieces: 60, &random)
    var new = old
    for index in new.pieces.indices {
      for _ in 0..<30 { new.pieces[index][.random(in: 0..<1000, using: &random)] &+= 1 }
    }
    var round = Round(old)
    round.selector.noteReads(of: old.keys)
    let (whole, shortened) = try round.encode(new.puts(into: round.base))
    let patched = try #require(shortened)
    #expect(patched.patchBytes < 4500)
    #expect(try patched.rebuild { _ in round.base } == whole)
  }

  @Test("the runs of a client's frame name the base of moved numbers")
  func runOrigins() throws {
    var numbers = GeneratedNumbers(seed: 1)
    let old = File(path: "old/file", pieces: (0..<20).map { _ in numbers.array(bytes: 10_000, width: 4) })
    let new = File(
      path: "new/file", pieces: old.pieces[12..<17].map { numbers.tuned($0, width: 4, bits: 16) })
    var origins = PatchOrigins()
    for (key, piece) in zip(old.keys, old.pieces) { origins.noteRead(of: key, piece.span.bytes) }
    for (number, (key, piece)) in zip(new.keys, new.pieces).enumerated() {
      let (record, start) = (
        DigestRecord(key: key, digest: .withheld, valueBytes: 10_000), 10_000 * (12 + number)
      )
      origins.note(RootPatchChange(key: key, put: (record, .bytes(piece)), origins: [start..<start + 10_000]))
    }
    var round = Round(old)
    round.selector.patch = origins
    let (whole, shortened) = try round.encode(new.puts(into: round.base))
    let patched = try #require(shortened)
    #expect(patched.patchBytes < 26_000)
    #expect(try patched.rebuild { _ in round.base } == whole)
  }

  @Test("a client's patch shows the old pieces of each new one", arguments: [true, false])
  func patchOrigins(hasCommonSamples: Bool) throws {
    var random = SplitMix64(seed: 1)
    let old = file(pieces: 100, &random)
    var new = old.edited(using: &random)
    new.path = "new/file"
    // Samples find pieces that have moved. Without them, the offsets decide.
    if hasCommonSamples {
      new.pieces.reverse()
    } else {
      new.pieces = old.pieces.map { $0.enumerated().map { $0.isMultiple(of: 4) ? $1 &+ 1 : $1 } }
    }
    var origins = PatchOrigins()
    for (key, piece) in zip(old.keys, old.pieces) { origins.noteRead(of: key, piece.span.bytes) }
    for (key, piece) in zip(new.keys, new.pieces) {
      let record = DigestRecord(key: key, digest: .withheld, valueBytes: piece.count)
      origins.note(RootPatchChange(key: key, put: (record, .bytes(piece))))
    }
    var round = Round(old)
    round.selector.patch = origins
    let command = try EncodedOperations(Array(new.puts(into: round.base)[10..<20]))
    let expected = old.keys[hasCommonSamples ? 80..<90 : 10..<20].map(ContentID.shortened)
    let base = round.base
    let selected = try round.selector.select(for: command, in: base).map(\.key)
    #expect(selected == expected)
  }

  @Test(
    "origins beyond the memory come from the store, and are left out if it fails", arguments: [true, false])
  func storedOrigins(hasSpace: Bool) throws {
    var random = SplitMix64(seed: 1)
    let old = file(pieces: 200, &random)
    let new = old.edited(using: &random)
    let (oldKeys, newKeys) = (old.keys, new.keys)
    // A segment ends after about a dozen pieces, within a frame.
    var origins = PatchOrigins(
      store: { bytes in
        guard hasSpace else { throw CancellationError() }
        return { bytes }
      }, segmentBytes: 800)
    for start in stride(from: 0, to: 200, by: 25) {
      for index in start..<start + 25 {
        let piece = old.pieces[index]
        origins.noteRead(of: oldKeys[index], piece.span.bytes)
      }
      for index in start..<start + 25 {
        let record = DigestRecord(key: newKeys[index], digest: .withheld, valueBytes: 1001)
        origins.note(RootPatchChange(key: record.key, put: (record, .bytes(new.pieces[index]))))
      }
    }
    var round = Round(old)
    round.selector.patch = origins
    let (base, puts) = (round.base, new.puts(into: round.base))
    let isTraced = try stride(from: 0, to: 200, by: 4).map { start in
      let selected = try round.selector.select(
        for: EncodedOperations(Array(puts[start..<start + 4])), in: base)
      return selected.map(\.key) == oldKeys[start..<start + 4].map(ContentID.shortened)
    }
    #expect(isTraced.prefix(15).allSatisfy { $0 })
    #expect(isTraced.suffix(15).allSatisfy { $0 == hasSpace })
  }

  @Test("the base follows a changed file through several commands", arguments: [true, false])
  func changedFile(hasAnchors: Bool) throws {
    var random = SplitMix64(seed: 1)
    let old = file(pieces: 120, &random)
    var round = Round(old)
    let puts = old.edited(using: &random).puts(into: round.base)
    round.selector.noteReads(of: old.keys)
    for start in stride(from: 0, to: 120, by: 30) {
      if hasAnchors {
        round.selector.noteReads(of: [old.keys[start + 3], old.keys[start + 20], old.keys[0]])
      }
      #expect(try round.replicate(Array(puts[start..<start + 30])) < 0.06)
    }
    #expect(try round.replicate(old.keys.map(round.base.delete)) < 0.2)
  }

  @Test("a small file is its own base, even if the sender used no deltas")
  func withoutReads() throws {
    var random = SplitMix64(seed: 2)
    let old = file(pieces: 20, &random)
    var round = Round(old)
    #expect(try round.replicate(old.edited(using: &random).puts(into: round.base)) < 0.06)
  }

  @Test("a renamed file refers to its old path", arguments: [true, false])
  func renamed(isEdited: Bool) throws {
    var random = SplitMix64(seed: 3)
    let old = file(pieces: 40, &random)
    var new = isEdited ? old.edited(using: &random) : old
    new.path = "new/file"
    var round = Round(old)
    round.selector.noteReads(of: isEdited ? old.keys + old.keys : old.keys)
    let puts = new.puts(into: round.base)
    #expect(try round.replicate(Array(puts.prefix(40))) < 0.06)
    if !isEdited { #expect(try round.replicate([puts[40]]) < 0.1) }
  }

  @Test("a new page refers to the old page that lists the same pieces")
  func pages() throws {
    var random = SplitMix64(seed: 4)
    let key = { (page: [UInt8]) in [102, 0, 1] + SHA256.digest(page).bytes }
    let pages = (0..<4).map { _ in random.bytes(36 * 256) }
    var round = Round(Store(entries: Dictionary(uniqueKeysWithValues: pages.map { (key($0), $0) })))
    let page = random.bytes(36) + pages[2]
    #expect(try round.replicate([round.base.put(key(page), page)]) < 0.03)
  }

  @Test("a base leaves out what earlier commands have deleted")
  func deletedBase() throws {
    var random = SplitMix64(seed: 5)
    let old = file(pieces: 10, &random)
    var round = Round(old)
    _ = try round.replicate(old.keys.prefix(5).map(round.base.delete))
    #expect((0.4..<0.7).contains(try round.replicate(old.edited(using: &random).puts(into: round.base))))
  }

  @Test("a missing base, another base and a damaged patch never yield a wrong entry")
  func misses() throws {
    var random = SplitMix64(seed: 6)
    let old = file(pieces: 3, &random)
    var round = Round(old)
    let (whole, encoded) = try round.encode(old.edited(using: &random).puts(into: round.base))
    let patched = try #require(encoded)
    for value in [nil, random.bytes(1000)] {
      var other = round.base
      other.entries[old.keys[1]] = value
      #expect(throws: (any Error).self) { try patched.rebuild { _ in other } }
    }
    for position in patched.patches[0].bytes.indices {
      var patch = patched.patches[0]
      patch.bytes[position] ^= 1 << UInt8(position % 8)
      let damaged = try #require(PatchedAppend(patched.append, patches: [patch]))
      #expect((try? damaged.rebuild { _ in round.base }) ?? whole == whole)
    }
    #expect(patched.probe == Append(term: whole.term, previous: whole.entries[1].id, commit: whole.commit))
  }

  @Test("the patches of one append read a bounded base together")
  func manyBases() throws {
    /// Reports each value as 7 MiB, which spares the test from reading them.
    struct Inflated: EntryPatchBase {
      let store: Store
      func records(in ranges: [(lower: [UInt8], upper: [UInt8]?)], limit: Int) -> [DigestRecord] {
        store.records(in: ranges, limit: limit).map {
          DigestRecord(key: $0.key, digest: $0.digest, valueBytes: 7 << 20)
        }
      }
      func values(of keys: [[UInt8]]) -> [[UInt8]?] { store.values(of: keys) }
    }
    var random = SplitMix64(seed: 7)
    let value = random.bytes(1000)
    var round = Round(Store(entries: [[1]: value]), kind: .plain)
    let (whole, encoded) = try round.encode([round.base.put([1], value + [1])])
    let (patch, base) = (try #require(encoded).patches[0].bytes, Inflated(store: round.base))
    func rebuild(_ count: Int) throws -> Bool {
      var append = whole
      append.entries = Array(repeating: whole.entries[1], count: count)
      return try PatchedAppend(shortening: append) { _ in patch }?.rebuild { _ in base } == append
    }
    #expect(try rebuild(9))
    #expect(throws: EntryPatch.Miss.self) { try rebuild(10) }
  }

  @Test("the output and the base are bounded")
  func bounds() throws {
    let keys = (UInt8(1)...9).map { [$0] }
    let large = Store(
      entries: Dictionary(uniqueKeysWithValues: keys.map { ($0, .init(repeating: 0, count: 1 << 20)) }))
    let small = Store(entries: large.entries.mapValues { Array($0.prefix(100)) })
    let operations = try EncodedOperations(keys.map { small.put($0, .init(repeating: 0, count: 101)) })
    let references = keys.map { BaseReference(key: $0, use: .entry) }
    let patch = try #require(try EntryPatch.encode(operations, against: references, in: small))
    #expect(try EntryPatch.decode(patch, from: small, limit: operations.bytes.count) == operations.bytes)
    #expect(throws: EntryPatch.Miss.self) {
      try EntryPatch.decode(patch, from: small, limit: operations.bytes.count - 1)
    }
    #expect(throws: EntryPatch.Miss.self) {
      try EntryPatch.decode(patch, from: large, limit: Limits.commandBytes)
    }
    let fitted = try #require(try EntryPatch.encode(operations, against: references, in: large))
    #expect(try EntryPatch.decode(fitted, from: large, limit: Limits.commandBytes) == operations.bytes)
  }
}

extension EntryPatch {
  fileprivate static func decode(_ patch: [UInt8], from base: some EntryPatchBase, limit: Int) throws
    -> [UInt8]
  {
    var baseRoom = maximumBaseBytes
    return try decode(patch, from: base, limit: limit, baseRoom: &baseRoom)
  }
}

import StreamDiffCore
import Testing

/// A base in memory whose addresses are its offsets.
private struct Base {
  static let pieceBytes = 8000

  let bytes: [UInt8]
  private var index = SimilarityIndex()

  init(_ bytes: [UInt8], spacing: Int = 1) {
    self.bytes = bytes
    for start in stride(from: 0, to: bytes.count, by: spacing * Self.pieceBytes) {
      let piece = Array(bytes[start...].prefix(Self.pieceBytes))
      index.add(piece.span.bytes, at: start)
    }
    index.sort()
  }

  func locate(_ data: [UInt8], at offset: Int = 0, with locator: inout ContentLocator) throws
    -> (found: ContentLocator.Found, readBytes: Int)
  {
    let pieces = stride(from: 0, to: data.count, by: Self.pieceBytes).map {
      ContentLocator.Piece(bytes: $0..<min(data.count, $0 + Self.pieceBytes), offset: offset + $0)
    }
    var readBytes = 0
    let found = try locator.locate(pieces, in: data, with: index) { addresses in
      readBytes += addresses.count
      return addresses.map { bytes.indices.contains($0) ? bytes[$0] : 0 }
    }
    return (found, readBytes)
  }

  func locate(_ data: [UInt8]) throws -> (found: ContentLocator.Found, readBytes: Int) {
    var locator = ContentLocator()
    return try locate(data, with: &locator)
  }
}

extension ContentLocator.Found {
  fileprivate func covers(_ range: Range<Int>) -> Bool {
    stride(from: range.lowerBound, to: range.upperBound, by: 100).allSatisfy { address in
      addresses.contains { $0.contains(address) }
    }
  }
}

@Suite struct MovedContentTests {
  @Test("moved arrays are found whole, also by a sparse index", arguments: [0, 2, 4], [1, 4])
  func movedArrays(width: Int, spacing: Int) throws {
    var numbers = GeneratedNumbers(seed: 1)
    let parts = (0..<6).map { _ in numbers.array(bytes: 150_000, width: max(2, width)) }
    var new: [UInt8] = []
    for part in [parts[4], parts[1]] {
      new.append(9)
      new += width == 0 ? numbers.stepped(part) : numbers.tuned(part, width: width, bits: 8 * width - 11)
    }
    let (found, readBytes) = try Base(parts.flatMap { $0 }, spacing: spacing).locate(new)
    #expect(found.covers(600_000..<750_000) && found.covers(150_000..<300_000))
    #expect(found.addresses.reduce(0) { $0 + $1.count } < new.count + 5 * Base.pieceBytes)
    #expect(readBytes < 2 * new.count)
  }

  @Test("a shift carries over to the next frame, where the index has nothing") func nextFrame() throws {
    var numbers = GeneratedNumbers(seed: 2)
    let old = numbers.array(bytes: 200_000)
    let (base, new) = (Base(old, spacing: 100), numbers.stepped(old))
    var locator = ContentLocator()
    _ = try base.locate(Array(new[..<40_000]), at: 77, with: &locator)
    #expect(
      try base.locate(Array(new[120_000...]), at: 120_077, with: &locator).found.addresses == [
        120_000..<200_000
      ])
    #expect(try base.locate(Array(new[120_000...])).found.bytes == 0)
  }

  @Test("the most similar of several versions wins") func nearestVersion() throws {
    var numbers = GeneratedNumbers(seed: 3)
    var versions = [numbers.array(bytes: 200_000)]
    for _ in 0..<4 { versions.append(numbers.stepped(versions[versions.count - 1])) }
    let found = try Base(versions[0] + versions[3] + versions[1]).locate(versions[4]).found
    #expect(found.covers(200_000..<400_000))
  }

  @Test("text with many insertions is found, and unrelated numbers cost hardly a read") func others() throws {
    var numbers = GeneratedNumbers(seed: 4)
    let text = numbers.array(bytes: 100_000, width: 1 << 20).map { 32 + $0 % 90 }
    let edited = stride(from: 0, to: text.count, by: 500).flatMap { text[$0..<$0 + 500] + [10] }
    let base = Base(numbers.array(bytes: 300_000) + text)
    #expect(try base.locate(edited).found.covers(301_000..<399_000))
    let (found, readBytes) = try base.locate(numbers.array(bytes: 300_000))
    #expect(found.addresses.isEmpty && readBytes < 30_000)
  }

  @Test("misses pay for the index, and make it denser") func budget() throws {
    let (size, frame) = (1 << 30, RootPatchProgress(content: 2 << 20, unaided: 1_600_000))
    #expect(SearchBudget(newBytes: 1 << 20, baseEntries: 100_000) == nil)
    var budget = try #require(SearchBudget(newBytes: size, baseEntries: 100_000))
    // A dense frame with a small rest, and a zstd frame that the base has helped.
    let helped = [
      budget.note(rest: (4000, 4000), of: frame), budget.note(rest: (2 << 20, 500_000), of: frame),
    ]
    #expect(helped == [false, false] && !budget.paysForIndex)
    let isEditedText = !budget.note(rest: (200_000, 150_000), hasRuns: false, of: frame)
    #expect(isEditedText)
    let hasMissed = budget.note(rest: (2 << 20, 1_600_000), of: frame)
    #expect(hasMissed && budget.paysForIndex && budget.spacing(inBaseOf: size, current: nil) == 32)
    _ = budget.note(rest: (2 << 20, 1_600_000), of: frame)
    #expect(budget.spacing(inBaseOf: size, current: 32) == 32)
    _ = budget.note(rest: (2 << 20, 1_600_000), of: frame, weight: 1000)
    // The index has no memory for more.
    #expect(
      budget.spacing(inBaseOf: size, current: 32) == 8 && budget.leastSpacing(inBaseOf: 64 * size) == 512)
  }

  @Test("a sample tells edited content at any place from unrelated and from equal content", arguments: 0..<5)
  func sample(seed: UInt64) throws {
    var numbers = GeneratedNumbers(seed: seed)
    let files = (0..<2).map { _ in numbers.array(bytes: 1_000_000) }
    let sample = try #require(MovedSample(available: 250, changedBytes: 2e6, oldSizes: files.map(\.count)))
    func share(_ content: [UInt8]) -> Double {
      var readBytes = 0
      defer { #expect(readBytes <= 1_000_000) }
      let starts = stride(from: 0, to: content.count - 8000, by: 8000).shuffled(using: &numbers.random)
      return sample.share(of: starts.prefix(sample.pieceCount).map { Array(content[$0..<$0 + 8000]) }) {
        readBytes += $1.count
        return Array(files[$0][$1])
      }
    }
    let moved = files[1] + files[0]
    let (stepped, tuned, unrelated) = (
      numbers.stepped(moved), numbers.tuned(moved, bits: 5), numbers.array(bytes: moved.count)
    )
    #expect(share(stepped) > 0.5 && share(tuned) > 0.5)
    #expect(share(unrelated) == 0 && share(moved) == 0)
    #expect(MovedSample(available: 250, changedBytes: 2e6, oldSizes: [1 << 40]) == nil)
  }
}

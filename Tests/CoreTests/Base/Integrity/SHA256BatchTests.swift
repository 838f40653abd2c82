import Foundation
import StreamDiffCore
import Testing
@testable import CoreSupport

@Suite struct SHA256BatchTests {
  /// The kinds of lanes that this processor has, by the kernel's account.
  static let kinds: [SHA256Lanes.Kind] = {
    let text = (try? String(contentsOfFile: "/proc/cpuinfo", encoding: .utf8)) ?? ""
    let flags = Set(text.split(whereSeparator: \.isWhitespace))
    return SHA256Lanes.Kind.allCases.filter { kind in
      let needed: [Substring] =
        switch kind {
        case .shaNI: ["sha_ni"]
        case .avx2: ["avx2", "bmi2"]
        case .avx512: ["avx512f", "avx512dq", "avx512bw", "avx512vl", "avx512cd"]
        }
      return flags.isSuperset(of: needed + ["aes", "pclmulqdq"])
    }
  }()

  /// Random bytes between two pages that cannot be read.
  private final class GuardedBytes {
    let bytes: UnsafeMutableRawBufferPointer
    private let page = Int(getpagesize())

    init(seed: Int) throws {
      let count = Limits.valueBytes
      let base = try #require(mmap(nil, count + 2 * page, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0))
      try #require(mprotect(base + page, count, PROT_READ | PROT_WRITE) == 0)
      bytes = UnsafeMutableRawBufferPointer(start: base + page, count: count)
      var random = SplitMix64(seed: seed)
      for offset in stride(from: 0, to: count, by: 8) {
        bytes.storeBytes(of: random.next(), toByteOffset: offset, as: UInt64.self)
      }
    }

    deinit { munmap(bytes.baseAddress?.advanced(by: -page), bytes.count + 2 * page) }

    /// Hashes buffers of these lengths that touch the first guard page, and then ones that touch the second.
    func check(_ lanes: SHA256Lanes, lengths: [Int]) {
      for part in [{ self.bytes.prefix($0) }, { self.bytes.suffix($0) }] as [(Int) -> Slice] {
        let buffers = lengths.map { UnsafeRawBufferPointer(rebasing: part($0)) }
        #expect(lanes.digests(of: buffers) == buffers.map { SHA256.digest($0.bytes) }, "lengths \(lengths)")
      }
    }
  }

  @Test("lanes agree with libcrypto at every padding boundary, and read nothing else", arguments: kinds)
  func padding(kind: SHA256Lanes.Kind) throws {
    let (lanes, memory) = (try SHA256Lanes(kind), try GuardedBytes(seed: 1))
    // There are more buffers than the library's queue has places.
    memory.check(lanes, lengths: Array(0...600))
    memory.check(lanes, lengths: (0...600).reversed())
    for length in 0...400 { memory.check(lanes, lengths: [length]) }
    memory.check(lanes, lengths: Array(FastCDC.maximum - 65...FastCDC.maximum + 1))
  }

  @Test("a batch may mix the longest buffers of a lane with the largest values", arguments: kinds)
  func longest(kind: SHA256Lanes.Kind) throws {
    let (lanes, memory) = (try SHA256Lanes(kind), try GuardedBytes(seed: 2))
    let limit = lanes.lengths.upperBound
    memory.check(
      lanes, lengths: [Limits.valueBytes, 0] + (limit - 66...limit + 3) + [Limits.valueBytes - 1, 300])
    // The short ones wait in the library's queue for the long one.
    memory.check(lanes, lengths: [limit] + (256..<900))
  }

  @Test("batches that leave lanes empty are right, also on several threads", arguments: kinds)
  func partial(kind: SHA256Lanes.Kind) async throws {
    let lanes = try SHA256Lanes(kind)
    try await withThrowingDiscardingTaskGroup { group in
      for seed in 0..<4 {
        group.addTask {
          let memory = try GuardedBytes(seed: seed)
          var random = SplitMix64(seed: seed)
          for count in 0...35 {
            memory.check(lanes, lengths: (0..<count).map { _ in Int.random(in: 0...12_000, using: &random) })
          }
        }
      }
    }
  }

  @Test("lanes that the processor lacks are refused")
  func unavailable() {
    for kind in SHA256Lanes.Kind.allCases {
      #expect(((try? SHA256Lanes(kind)) != nil) == Self.kinds.contains(kind), "\(kind)")
    }
  }

  @Test("a bulk transfer keeps its digests when the methods have been timed") func timing() throws {
    let memory = try GuardedBytes(seed: 4)
    let pieces = (0..<100).map { UnsafeRawBufferPointer(rebasing: memory.bytes[$0..<8000 + 50 * $0]) }
    let expected = pieces.map { SHA256.digest($0.bytes) }
    for _ in 0..<24 { #expect(SHA256.digests(of: pieces) == expected) }
    #expect(SHA256Lanes.fillWideLanes(pieces) && !SHA256Lanes.fillWideLanes(Array(pieces.prefix(16))))
  }

  @Test("lanes are used only if several of them are busy", arguments: kinds)
  func choice(kind: SHA256Lanes.Kind) throws {
    let (lanes, memory) = (try SHA256Lanes(kind), try GuardedBytes(seed: 3))
    func isFaster(_ lengths: [Int]) -> Bool {
      lanes.isFaster(for: lengths.map { UnsafeRawBufferPointer(rebasing: memory.bytes.prefix($0)) })
    }
    #expect(isFaster([8000, 9000, 8500, 9500]))
    #expect(!isFaster([]) && !isFaster([8000]) && !isFaster([32_000, 500, 500, 500]))
    #expect(!isFaster([Int](repeating: 100_000, count: 20)))
  }

  @Test("a batch of entries has the digests of its entries, however they were added", arguments: 0..<4)
  func entries(seed: Int) {
    var random = SplitMix64(seed: seed)
    var hash = SHA256()
    var batch = EntryDigestBatch()
    random.bytes(20_000).withUnsafeBytes { bytes in
      for count in [0, 1, 200, 3] {
        var expected: [Digest] = []
        for _ in 0..<count {
          let key = UnsafeRawBufferPointer(rebasing: bytes.prefix(.random(in: 1...200, using: &random)))
          let value = UnsafeRawBufferPointer(
            rebasing: bytes.suffix(.random(in: 0...bytes.count, using: &random)))
          expected.append(EntryDigest.of(key: key.bytes, value: value.bytes, using: &hash))
          if Bool.random(using: &random) {
            batch.add(key: key.bytes, value: value)
          } else {
            batch.add(key: key.bytes, valueDigest: SHA256.digest(value.bytes), valueBytes: value.count)
          }
        }
        #expect(batch.finish() == expected)
      }
    }
  }

  @Test("each put gets its own digest when others are skipped or omitted", arguments: [20, 3000], [0, 7])
  func puts(valueBytes: Int, skipped: Int) throws {
    var random = SplitMix64(seed: valueBytes)
    let operations = try EncodedOperations(
      (0..<60).map { index in
        let value = random.bytes(.random(in: 0...valueBytes, using: &random))
        return StreamDiffCore.Operation(
          key: [UInt8(index)], change: index % 5 == 0 ? .delete : .put(value: value))
      })
    var digests = PutDigests(of: operations, skipping: skipped)
    var hash = SHA256()
    for (index, (layout, operation)) in zip(operations, operations.operations).enumerated() {
      guard index >= skipped, index % 3 != 0, case .put(let value) = operation.change else { continue }
      let digest = digests.digest(of: layout, in: operations.bytes.span, using: &hash)
      #expect(digest == EntryDigest.of(key: operation.key, value: value, using: &hash))
    }
  }
}

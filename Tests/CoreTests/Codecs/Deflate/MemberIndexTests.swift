import StreamDiffCore
import Testing

@Suite struct MemberIndexTests {
  private static let size = 250

  /// A stored zip member that fills one piece.
  private func member(_ name: Int, content: Int) -> [UInt8] {
    let name = Array("class-\(name)".utf8)
    let head = [0x50, 0x4B, 3, 4] + [UInt8](repeating: 0, count: 22) + [UInt8(name.count), 0, 0, 0] + name
    return Array((head + Array(String(repeating: "\(content) ", count: Self.size).utf8)).prefix(Self.size))
  }

  private func find(_ data: [UInt8], after preceding: [UInt8] = []) throws -> (
    places: [Range<Int>], isComplete: Bool
  ) {
    var index = MemberIndex()
    for first in [0, 300] {
      let bytes = (first..<first + 300).flatMap { member($0, content: $0) }
      index.add(bytes, ends: (1...300).map { $0 * Self.size }, firstPiece: first)
    }
    return index.predecessors(
      of: try #require(MemberIndex.Query(data, runs: [data.indices], preceding: preceding)))
  }

  @Test(
    "shuffled members are found by their names, also one that began in the previous frame",
    arguments: UInt64(0)..<4)
  func shuffled(seed: UInt64) throws {
    var random = SplitMix64(seed: seed)
    let names = (0..<600).shuffled(using: &random).prefix(100)
    let bytes = names.flatMap { member($0, content: -1) }
    let found = try find(Array(bytes[100...]), after: Array(bytes[..<100]))
    #expect(found.places == names.map { $0..<$0 + 1 })
    #expect(found.isComplete)
  }

  @Test("renamed members are found by their content, and new ones need the first guess") func renamed() throws
  {
    let found = try find((500..<700).flatMap { member($0 + 200, content: $0) })
    #expect(found.places == (500..<600).map { $0..<$0 + 1 })
    #expect(!found.isComplete)
  }

  @Test("a member that keeps its middle pieces brings only its ends") func gap() throws {
    let old = (0..<100).flatMap { member($0, content: $0) }
    var index = MemberIndex()
    index.add(old, ends: Array(stride(from: 50, through: old.count, by: 50)), firstPiece: 0)
    let data = Array(old[..<50] + old[200...])
    let query = try #require(MemberIndex.Query(data, runs: [0..<50, 50..<data.count], preceding: []))
    #expect(Array(index.predecessors(of: query).places.prefix(3)) == [0..<1, 4..<5, 5..<10])
  }

  @Test("a few members are not worth an index") func few() {
    let data = (0..<10).flatMap { member($0, content: $0) }
    #expect(MemberIndex.Query(data, runs: [data.indices], preceding: []) == nil)
  }
}

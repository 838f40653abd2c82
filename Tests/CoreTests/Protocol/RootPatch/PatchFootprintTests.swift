import StreamDiffCore
import Testing

@Suite struct PatchFootprintTests {
  private func entry(_ path: String, _ before: UInt64?, bytes: Int = 100, isDeleted: Bool = false)
    -> PatchFootprint.Entry
  {
    .init(path: Array(path.utf8), before: before, oldBytes: before == nil ? 0 : bytes, isDeleted: isDeleted)
  }

  private func names(_ paths: Set<[UInt8]>) -> [String] {
    paths.map { String(decoding: $0, as: UTF8.self) }.sorted()
  }

  @Test("questions survive their encoding, and their answers keep the order", arguments: [0, 1, 4096, 9000])
  func questions(count: Int) throws {
    let entries = (0..<count).map { (number: Int) -> PatchFootprint.Entry in
      let before: UInt64? = number.isMultiple(of: 3) ? nil : UInt64(number)
      return entry(number == 0 ? "" : "dir/\(number)", before)
    }
    var own: [[UInt8]: UInt64] = [:]
    for (number, entry) in entries.enumerated() {
      own[entry.path] = number.isMultiple(of: 2) ? entry.before : 7_000_000
    }
    let questions = PatchQuestion.about(entries)
    #expect(questions.map(\.isLast) == questions.indices.map { $0 == questions.count - 1 })
    var marks: [Bool] = []
    for question in questions {
      let arrived = try PatchQuestion(decoding: question.encoded)
      #expect(arrived == question)
      marks += try question.read(answer: arrived.answer { own[$0] })
    }
    #expect(marks == (0..<count).map { $0 % 2 == 0 })
  }

  @Test("an answer of the wrong length is refused") func wrongAnswer() {
    let answer = PatchQuestion().answer { _ in nil }
    #expect(throws: SyncProtocolError.self) {
      try PatchQuestion.about([entry("a", 1)])[0].read(answer: answer)
    }
  }

  @Test("the first patch of a chain decides what a receiver must have") func chaining() {
    let steps = [[entry("b", 1)], [entry("a", nil), entry("b", 2)]].map(PatchFootprint.init)
    #expect(PatchFootprint(chaining: steps).entries == [entry("a", nil), entry("b", 1)])
  }

  @Test("a push patches new paths only if they may be renamed files") func pushes() {
    let (changed, gone, new) = (entry("a", 1), entry("b", 2, isDeleted: true), entry("c", nil))
    let footprint = PatchFootprint([changed, gone, new])
    #expect(names(footprint.omissions(ofPushUnlessHeld: [changed, new]) { _ in false }) == ["b", "c"])
    #expect(names(footprint.omissions(ofPushUnlessHeld: [gone, new]) { _ in false }) == ["a"])
    #expect(names(footprint.omissions(unlessHeld: [changed, new])) == ["b"])
  }

  @Test("a push patches new paths that resemble the files which stay, and never reads one that differs")
  func pushesBeside() {
    let (changed, new, kept, edited) = (entry("a", 1), entry("b", nil), entry("c", 3), entry("d", 4))
    var footprint = PatchFootprint([changed, new])
    footprint.unchanged = [kept, edited]
    let omitted = footprint.omissions(ofPushUnlessHeld: [changed, new, kept]) { names($0) == ["a", "d"] }
    #expect(names(omitted) == ["d"])
    #expect(names(footprint.omissions(ofPushUnlessHeld: [changed, new, kept]) { _ in false }) == ["b", "d"])
  }

  @Test("a receiver that lacks only files which stay tries the shared patch first") func unchangedFiles() {
    var footprint = PatchFootprint([entry("a", 1), entry("b", nil)])
    footprint.unchanged = [entry("c", 3), entry("d", 4)]
    func omissions(excluding excluded: String, lacking: String) -> [[String]] {
      let (shared, own) = footprint.omissions(
        excluding: { excluded.utf8.contains($0[0]) }, lacking: Set(lacking.utf8.map { [$0] }))
      return [names(shared), names(own)]
    }
    #expect(omissions(excluding: "c", lacking: "d") == [[], ["c", "d"]])
    #expect(omissions(excluding: "bc", lacking: "d") == [["b", "c"], ["b", "c", "d"]])
    #expect(omissions(excluding: "", lacking: "a") == [["a"], ["a"]])
    let chain = PatchFootprint(chaining: [PatchFootprint([entry("c", 2)]), footprint])
    #expect(chain.unchanged == [entry("d", 4)] && chain.entries.last == entry("c", 2))
  }

  @Test("routes stay within a keyspace, and end at a root that returns") func routes() {
    let roots = (0..<4).map { SHA256.digest([UInt8($0)]) }
    var cache = FootprintCache()
    for (from, to, keyspace) in [(0, 1, 1), (1, 2, 1), (2, 1, 1), (3, 2, 2)] {
      cache.insert(
        .init(from: roots[from], to: roots[to], footprint: PatchFootprint([])), in: UInt32(keyspace))
    }
    #expect(cache.routes(to: roots[2], in: 1).map { $0.map(\.from) } == [[roots[1]], [roots[0], roots[1]]])
  }

  @Test("a sender continues only the very same patches") func continuing() {
    let (own, other) = (SHA256.digest([1]), SHA256.digest([2]))
    let offsets = [(own, 70), (own, 100), (own, 101), (other, 70)].map {
      PatchPosition(in: own, of: 100, after: PatchPosition(patches: $0, offset: $1)).offset
    }
    #expect(offsets == [70, 100, 0, 0])
  }
}

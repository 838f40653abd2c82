import StreamDiffCore
import Testing

@Suite struct ReleaseReviewTests {
  private typealias Kind = ReleaseFinding.Kind
  private static let path = pathBytes("file")

  private static func change(from before: UInt64?, to after: UInt64, isSame: Bool = false)
    -> ReleaseReview.Change
  {
    ReleaseReview.Change(
      before: before.map { .init(size: $0, mode: 0o644) }, after: .init(size: after, mode: 0o644),
      hasSameContent: isSame)
  }

  private static func findings(
    _ changes: [[UInt8]: ReleaseReview.Change] = [:], isUnchanged: Bool = false, allowsLoss: Bool = false,
    _ fill: (inout SourceFacts) -> Void = { _ in }
  ) -> [ReleaseFinding] {
    var facts = SourceFacts(source: "my build")
    fill(&facts)
    var former = VersionLog.Version(number: 1, root: numberedRoot(1))
    former.bytes = 1_000_000
    former.created = 100
    let root = numberedRoot(isUnchanged ? 1 : 2)
    return ReleaseReview(of: facts, root: root, after: former, changes: changes, allowsLoss: allowsLoss)
      .findings
  }

  @Test(
    "a pointer is refused only in place of a file that cannot have been a pointer",
    arguments: [
      (nil, .newPointer), (0, .newPointer), (131, .newPointer), (50, .pointerReplacesContent),
      (900_000, .pointerReplacesContent),
    ] as [(UInt64?, ReleaseFinding.Kind)])
  func pointers(before: UInt64?, kind: ReleaseFinding.Kind) {
    let path = Array(Self.path)
    let changes = [path: Self.change(from: before, to: 131)]
    let found = Self.findings(changes) { $0.pointers = [path] }
    #expect(found.map(\.kind) == [kind])
    #expect(found.first?.isRefused == (kind == .pointerReplacesContent))
    #expect(Self.findings(changes, allowsLoss: true) { $0.pointers = [path] }.first?.isRefused == false)
  }

  @Test("for an unchanged source, only the refusal of a database repeats")
  func unchanged() {
    let path = Array(Self.path)
    let found = Self.findings(isUnchanged: true) {
      ($0.pointers, $0.secrets, $0.inwardLinks, $0.isHollow) = ([path], [path], [path], true)
      $0.databases = [true, false].map {
        .init(path: path, lacksCommits: true, isLogExcluded: $0, logTime: 99)
      }
    }
    #expect(found.map(\.kind) == [Kind.databaseLacksCommits])
  }

  @Test(
    "only a file that held most bytes and shrinks to a hundredth is reported",
    arguments: [(600_000, 6000, true), (600_000, 6001, false), (500_000, 0, false)]
      as [(UInt64, UInt64, Bool)])
  func shrinking(before: UInt64, after: UInt64, isReported: Bool) {
    let found = Self.findings([Array(Self.path): Self.change(from: before, to: after)])
    #expect(found.map(\.kind) == (isReported ? [Kind.shrunkFile] : []))
  }

  @Test("a sample shows whether most files have become private", arguments: [(1000, true), (400, false)])
  func permissions(formerlyReadable: Int, isReported: Bool) {
    let paths = (0..<1000).map { Array("file\($0)".utf8) }
    var changes: [[UInt8]: ReleaseReview.Change] = [:]
    for (number, path) in paths.enumerated() {
      let before = ReleaseReview.File(size: 1, mode: number < formerlyReadable ? 0o644 : 0o600)
      changes[path] = .init(before: before, after: .init(size: 1, mode: 0o600), hasSameContent: true)
    }
    let found = Self.findings(changes) { ($0.files, $0.privateFiles) = (1000, paths) }
    #expect(found.map(\.kind) == (isReported ? [Kind.lostReadPermission] : []))
    #expect(found.allSatisfy { $0.paths.count == 3 && $0.message.contains("chmod -R a+rX 'my build'") })
  }

  @Test("a pointer has either line ending, and a text about pointers is none")
  func recognition() {
    let lines = [
      "version https://git-lfs.github.com/spec/v1", "oid sha256:" + String(repeating: "a", count: 64),
      "size 1",
    ]
    for ending in ["\n", "\r\n"] {
      let pointer = Array((lines.joined(separator: ending) + ending).utf8)
      #expect(SourceFacts.isPointer(pointer) && SourceFacts.pointerSizes.contains(UInt64(pointer.count)))
      #expect(!SourceFacts.isPointer(Array("# ".utf8) + pointer))
    }
  }
}

@Suite struct SQLiteLogTests {
  private static let pageSize = 512

  /// Writes a log with big-endian checksums. Each frame has a page number, and the database's size if it commits.
  private static func log(_ frames: [(page: UInt32, commit: UInt32)]) -> [UInt8] {
    var sums: (UInt32, UInt32) = (0, 0)
    func add(_ words: [UInt32]) {
      for index in stride(from: 0, to: words.count, by: 2) {
        sums.0 &+= words[index] &+ sums.1
        sums.1 &+= words[index + 1] &+ sums.0
      }
    }
    var words: [UInt32] = [0x377f_0683, 3_007_000, UInt32(pageSize), 0, 7, 9]
    add(words)
    words += [sums.0, sums.1]
    for frame in frames {
      let page = [UInt32](repeating: frame.page, count: pageSize / 4)
      add([frame.page, frame.commit] + page)
      words += [frame.page, frame.commit, 7, 9, sums.0, sums.1]
      words += page
    }
    return words.flatMap { word in (0..<4).map { UInt8(truncatingIfNeeded: word >> (24 - 8 * $0)) } }
  }

  private static func committed(in bytes: [UInt8]) -> [UInt32: Int]? {
    guard var log = SQLiteLog(header: Array(bytes.prefix(SQLiteLog.headerBytes))) else { return nil }
    var rest = bytes.dropFirst(SQLiteLog.headerBytes)
    while log.add(frame: Array(rest.prefix(log.frameBytes))) { rest = rest.dropFirst(log.frameBytes) }
    return log.committedFrames
  }

  @Test("a page has its last committed frame, unless the database has lost it")
  func commits() {
    #expect(Self.committed(in: Self.log([(1, 0), (2, 2), (2, 2), (1, 0)])) == [1: 0, 2: 2])
    #expect(Self.committed(in: Self.log([(3, 3), (1, 1)])) == [1: 1])
  }

  @Test("a changed or cut log ends before the damage", arguments: 0..<200)
  func damage(seed: Int) {
    var random = SplitMix64(seed: seed)
    var bytes = Self.log([(1, 1), (2, 2), (3, 3)])
    let offset = Int.random(in: bytes.indices, using: &random)
    if seed.isMultiple(of: 2) {
      bytes[offset] ^= .random(in: 1...255, using: &random)
    } else {
      bytes.removeSubrange(offset...)
    }
    let intact = (offset - SQLiteLog.headerBytes) / (SQLiteLog.frameHeaderBytes + Self.pageSize)
    #expect(Self.committed(in: bytes)?.count == (offset < SQLiteLog.headerBytes ? nil : intact))
  }
}

import StreamDiffCore
import Testing
@testable import CoreSupport
import StreamDiffPublish

@Suite struct ReleaseReviewTests {
  private typealias Kind = ReleaseFinding.Kind
  private static let path: [UInt8] = Array("file".utf8)

  private static func file(from before: UInt64, to after: UInt64) -> FormerFacts.File {
    var file = FormerFacts.File(size: before)
    file.newSize = after
    return file
  }

  private static func findings(
    _ files: [[UInt8]: FormerFacts.File] = [:], isUnchanged: Bool = false, allowing allowed: Set<Danger> = [],
    _ fill: (inout SourceFacts) -> Void = { _ in }
  ) -> [ReleaseFinding] {
    var facts = SourceFacts(source: "my build")
    fill(&facts)
    var version = VersionLog.Version(number: 1, root: numberedRoot(1))
    version.bytes = 1_500_000
    var former = FormerFacts(of: version)
    former.files = files
    former.indexPage = .present
    return ReleaseReview(of: facts, root: numberedRoot(isUnchanged ? 1 : 2), after: former).findings(
      allowing: allowed)
  }

  /// Gives a source one fault of each danger that needs nothing of the former version's files.
  private static func breakEverything(_ facts: inout SourceFacts) {
    facts.secrets = [path]
    facts.keptBack.paths = [path]
    facts.misplacedRules = [.init(file: "docs/.streamdiffignore", paths: [path])]
    facts.indexPage = .missing
    facts.pointers = [path]
    facts.inwardLinks = [path]
    facts.openFiles = [path]
    facts.databases = [.init(path: path, flaw: .lacksCommits)]
    facts.modes.add(path, mode: 0o666, isDirectory: false)
  }

  @Test("each override accepts only its own danger", arguments: Danger.ofRelease)
  func overrides(danger: Danger) {
    let all = Self.findings([:], Self.breakEverything).map(\.kind.danger)
    #expect(all.count == 9)
    let rest = Self.findings(allowing: [danger], Self.breakEverything).map(\.kind.danger)
    #expect(rest == all.filter { $0 != danger })
  }

  @Test("an unchanged source is refused only for its databases and its writable files")
  func unchanged() {
    let found = Self.findings(isUnchanged: true, Self.breakEverything)
    #expect(found.map(\.kind) == [Kind.databaseLacksCommits, .writableFiles])
  }

  @Test("a refusal lists each line once, unless the ignore file has no room for them")
  func refusal() {
    let found = Self.findings { ($0.secrets, $0.keptBack.paths) = ([Self.path], [Self.path]) }
    let facts = SourceFacts(source: "site/")
    let text = ReleaseFinding.refusal(of: found, in: facts, room: 1)
    #expect(text.split(separator: "\n").filter { $0.hasPrefix("/") } == ["/file"])
    #expect(text.contains("site/.streamdiffignore") && text.hasSuffix("--allow secrets,kept-back"))
    #expect(!ReleaseFinding.refusal(of: found, in: facts, room: 0).contains("\n/file"))
  }

  @Test(
    "a pointer passes only in place of a file that may have been a pointer",
    arguments: [
      (nil, .newPointer), (0, .newPointer), (131, nil), (50, .pointerReplacesContent),
      (1_200_000, .pointerReplacesContent),
    ] as [(UInt64?, ReleaseFinding.Kind?)])
  func pointers(before: UInt64?, kind: ReleaseFinding.Kind?) {
    let files = before.map { [Self.path: Self.file(from: $0, to: 131)] } ?? [:]
    #expect(Self.findings(files) { $0.pointers = [Self.path] }.map(\.kind) == (kind.map { [$0] } ?? []))
  }

  @Test(
    "the file with most bytes must not become empty, nor shrink from a megabyte to a hundredth",
    arguments: [
      (1_000_000, 10_000, true), (1_000_000, 10_001, false), (900_000, 1, false), (900_000, 0, true),
      (750_000, 0, false),
    ] as [(UInt64, UInt64, Bool)])
  func shrinking(before: UInt64, after: UInt64, isRefused: Bool) {
    let found = Self.findings([Self.path: Self.file(from: before, to: after)])
    #expect(found.map(\.kind) == (isRefused ? [Kind.shrunkFile] : []))
  }

  @Test("empty files are refused only if one of them had content", arguments: [0, 10] as [UInt64])
  func emptiness(before: UInt64) {
    let found = Self.findings([Self.path: Self.file(from: before, to: 0)]) { $0.isHollow = true }
    #expect(found.map(\.kind) == (before > 0 ? [Kind.noContent] : []))
  }

  @Test("a sample shows whether most files have become private", arguments: [(1000, true), (400, false)])
  func permissions(formerlyReadable: Int, isRefused: Bool) {
    let paths = (0..<1000).map { Array("file\($0)".utf8) }
    var files: [[UInt8]: FormerFacts.File] = [:]
    for (number, path) in paths.enumerated() {
      files[path] = Self.file(from: 1, to: 1)
      files[path]?.isPrivate = number >= formerlyReadable
    }
    let found = Self.findings(files) { facts in
      for path in paths { facts.modes.add(path, mode: 0o600, isDirectory: false) }
    }
    #expect(found.map(\.kind) == (isRefused ? [Kind.lostReadPermission] : []))
    #expect(found.allSatisfy { $0.paths.count == 3 && $0.message.contains("chmod -R a+rX 'my build'") })
  }

  @Test("half of the files may be writable for everybody, but no more", arguments: [2, 3])
  func writable(count: Int) {
    let found = Self.findings { facts in
      for number in 0..<4 {
        facts.modes.add(Array("\(number)".utf8), mode: number < count ? 0o666 : 0o664, isDirectory: false)
      }
    }
    #expect(found.map(\.kind) == (count > 2 ? [Kind.writableFiles] : []))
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

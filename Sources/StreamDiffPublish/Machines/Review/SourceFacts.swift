package import StreamDiffCore

/// What the scan of a release has noticed in its source. `ReleaseReview` decides what it means.
///
/// Names and sizes select the few files whose content is read, so the facts cost no pass over the data.
package struct SourceFacts: Sendable {
  /// The files that the former version's patterns exclude.
  package struct KeptBack: Sendable {
    package var paths: [[UInt8]] = []
    var rules: Exclusions = .none
  }

  /// An ignore file that `publish` does not use, because it is not at the top of the source.
  package struct MisplacedRules: Sendable {
    /// Printable.
    package let file: String
    /// The files of the source that it names.
    package let paths: [[UInt8]]

    package init(file: String, paths: [[UInt8]]) {
      self.file = file
      self.paths = paths
    }
  }

  /// What a web server finds at the top of a tree.
  package enum IndexPage: Sendable {
    case present, missing, empty, deadLink
    /// A link leaves the tree, so only the machine knows.
    case elsewhere
  }

  package static let indexPage: [UInt8] = Array("index.html".utf8)
  /// The sizes of a Git LFS pointer without extensions, with either line ending.
  package static let pointerSizes: ClosedRange<UInt64> = 124...142
  package static let programHeaderBytes: Int = 4

  private static let pointerHeaders: [String] = [
    "version https://git-lfs.github.com/spec/v1", "version https://hawser.github.com/spec/v1",
  ]
  private static let programDirectories: [[UInt8]] = ["bin/", "sbin/", "cgi-bin/"].map { Array($0.utf8) }
  private static let programExtensions: [[UInt8]] = ["sh", "py", "cgi"].map { Array($0.utf8) }

  /// The path of the source, for a command in a message.
  package let source: String
  package var isSingleFile: Bool = false
  package var modes: FileModes = FileModes()
  /// Whether the source has files or links, and none of them leads to content.
  package var isHollow: Bool = false
  /// Whether the source has no files, and the deletion guard has no version against which to refuse that.
  package var isEmptyFirstRelease: Bool = false
  package var indexPage: IndexPage = .present
  package var pointers: [[UInt8]] = []
  package var databases: [IncompleteDatabase] = []
  /// The known secrets that no line `!PATH` names.
  package var secrets: [[UInt8]] = []
  package var keptBack: KeptBack = KeptBack()
  package var misplacedRules: [MisplacedRules] = []
  /// The files that begin like programs, and have no execute bit.
  package var programs: [[UInt8]] = []
  /// The absolute links that lead into the source.
  package var inwardLinks: [[UInt8]] = []
  /// The relative links that lead to something outside the source.
  package var outwardLinks: [[UInt8]] = []
  package var openFiles: [[UInt8]] = []

  package init(source: String) { self.source = source }

  /// The private files whose former modes matter.
  package var privateSuspects: [[UInt8]] {
    modes.privateSample + modes.privateFiles.filter { $0 == Self.indexPage }
  }

  /// The paths whose state in the former version decides a finding.
  package func suspects(allowing allowed: Set<Danger>) -> [[UInt8]] {
    let logs = databases.filter(\.hasLog).map { WriteAheadFile.log(of: $0.path) }
    let all: [(danger: Danger, paths: [[UInt8]])] = [
      (.secrets, secrets), (.ignored, misplacedRules.flatMap(\.paths)), (.lfsPointers, pointers),
      (.unreadable, privateSuspects + privateSuspects.flatMap { BytePath($0).parents }),
      (.notExecutable, programs), (.links, inwardLinks + outwardLinks), (.databases, logs),
      (.openFiles, openFiles),
    ]
    return all.filter { !allowed.contains($0.danger) }.flatMap(\.paths)
  }

  // MARK: Recognizing files

  package static func isPointer(_ content: [UInt8]) -> Bool {
    let lines = content.split { $0 == UInt8(ascii: "\n") || $0 == UInt8(ascii: "\r") }
    guard lines.count == 3, pointerHeaders.contains(where: { lines[0].elementsEqual($0.utf8) }) else {
      return false
    }
    return lines[1].starts(with: "oid sha256:".utf8) && lines[2].starts(with: "size ".utf8)
  }

  /// Whether a file lies where programs do, at the top or in a directory such as `bin`, and has the name of one.
  package static func mayBeProgram(at path: [UInt8]) -> Bool {
    let name = BytePath(path).name
    let directory = path[..<name.startIndex]
    guard directory.isEmpty || programDirectories.contains(where: { directory.suffix($0.count) == $0[...] })
    else { return false }
    guard let dot = name.lastIndex(of: UInt8(ascii: ".")) else { return true }
    return programExtensions.contains { $0[...] == name[(dot + 1)...] }
  }

  package static func isProgram(header: [UInt8]) -> Bool {
    header.starts(with: "#!".utf8) || header.starts(with: "\u{7f}ELF".utf8)
  }
}

/// What the version that a release replaces has at the paths that the `SourceFacts` single out.
package struct FormerFacts: Sendable {
  /// A file or link, under the name that it has in the source.
  package struct File: Sendable {
    /// 0 for a link.
    package let size: UInt64
    /// The size in the source.
    package var newSize: UInt64 = 0
    package var hasSameContent: Bool = false
    package var isPrivate: Bool = false
    package var isExecutable: Bool = false
    package var isSecret: Bool = false

    package init(size: UInt64) { self.size = size }
  }

  package let version: VersionLog.Version
  /// A path that it lacks counts as new.
  package var files: [[UInt8]: File] = [:]
  /// Only asked for if the source's page is broken.
  package var indexPage: SourceFacts.IndexPage = .missing

  package init(of version: VersionLog.Version) { self.version = version }
}

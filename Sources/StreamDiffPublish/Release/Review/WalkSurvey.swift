import StreamDiffCore

/// Collects the `SourceFacts` that need only the walk of a source. It reads the few files that their names or sizes single out.
/// All functions block.
///
/// These signs are cheap, and so incomplete. A Git LFS pointer with extensions is too long to be examined, and a lost
/// execute bit is noticed only at the top or in a `bin` directory, for a file that keeps its name.
struct WalkSurvey {
  static let ignoreFile: [UInt8] = Array(ExcludeFile.ignoreFile.utf8)
  /// The most files whose first bytes are read, to find programs among them.
  private static let examinedPrograms: Int = 64

  private let found: [FoundEntry]
  private let location: TreeLocation
  private let tree: RootedDirectory

  init(of found: [FoundEntry], in location: TreeLocation) throws(FileError) {
    self.found = found
    self.location = location
    tree = try RootedDirectory(opening: location)
  }

  func facts() -> SourceFacts {
    var facts = SourceFacts(source: location.shownPath)
    facts.isSingleFile = location.file != nil
    var programs: [[UInt8]] = []
    for entry in found where entry.kind != .link {
      let path = entry.path
      facts.modes.add(path, mode: entry.mode, isDirectory: entry.kind == .directory)
      guard entry.bytes > 0 else { continue }
      if SourceFacts.pointerSizes.contains(entry.bytes), SourceFacts.isPointer(head(of: entry)) {
        facts.pointers.append(path)
      } else if isSecret(entry) {
        facts.secrets.append(path)
      }
      if programs.count < Self.examinedPrograms, !FileModes.isExecutable(entry.mode),
        SourceFacts.mayBeProgram(at: path)
      {
        programs.append(path)
      }
      if path.count > Self.ignoreFile.count, path.last == Self.ignoreFile.last,
        BytePath(path).name == Self.ignoreFile[...]
      {
        facts.misplacedRules.append(nestedRules(at: path))
      }
    }
    facts.programs = programs.filter {
      SourceFacts.isProgram(header: bytes(of: $0, count: SourceFacts.programHeaderBytes))
    }
    if let rules = rulesOfWorkingDirectory() { facts.misplacedRules.append(rules) }
    return facts
  }

  private func isSecret(_ entry: FoundEntry) -> Bool {
    switch SecretFile.sign(of: entry.path, size: entry.bytes) {
    case .name: true
    case .content: SecretFile.holdsSecret(head(of: entry), at: entry.path)
    case nil: false
    }
  }

  private func nestedRules(at path: [UInt8]) -> SourceFacts.MisplacedRules {
    let directory = path.dropLast(Self.ignoreFile.count)
    let rules = Self.rules(at: "\(location.path)/\(PathText.string(path))")
    let named = files {
      $0 != path && $0.starts(with: directory) && rules.contains($0.dropFirst(directory.count))
    }
    return SourceFacts.MisplacedRules(file: printable(path), paths: named)
  }

  /// The user may have put the ignore file beside a source that has none. Its patterns may then begin with the source's path.
  private func rulesOfWorkingDirectory() -> SourceFacts.MisplacedRules? {
    let name = ExcludeFile.ignoreFile
    guard location.file == nil, PathText.isFile(name), !PathText.exists("\(location.path)/\(name)") else {
      return nil
    }
    let rules = Self.rules(at: name)
    let top = PathText.bytes((PathText.resolved(".") ?? "") + "/")
    let source = PathText.bytes((PathText.resolved(location.path) ?? "") + "/")
    // Rules that leave out the whole source are those of another release.
    guard source.starts(with: top), case let prefix = source[top.count...], !rules.contains(prefix) else {
      return nil
    }
    let named = files { rules.contains($0) || rules.contains(Array(prefix) + $0) }
    return SourceFacts.MisplacedRules(file: "./\(name)", paths: named)
  }

  /// - Returns: none for a file that is no list of patterns.
  private static func rules(at path: String) -> Exclusions {
    (try? Exclusions(PatternFile.patterns(at: path, named: path))) ?? .none
  }

  private func files(where matches: ([UInt8]) -> Bool) -> [[UInt8]] {
    found.filter { $0.kind != .directory && matches($0.path) }.map(\.path)
  }

  private func head(of entry: FoundEntry) -> [UInt8] {
    bytes(of: entry.path, count: Int(min(entry.bytes, UInt64(SecretContent.maximumBytes))))
  }

  /// - Returns: nothing for a file that cannot be read. The push reports that itself.
  private func bytes(of path: [UInt8], count: Int) -> [UInt8] {
    (try? tree.file(path).bytes(at: 0, count: count)) ?? []
  }
}

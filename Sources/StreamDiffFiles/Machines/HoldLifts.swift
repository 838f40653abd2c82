package import StreamDiffCore

/// The file `.streamdiffholds` at the top of a version, with which its publisher lifts a `FileHold`.
///
///     leave /db.sqlite3    the release may go on without these files, which the machine sets aside
///     delete /uploads/     the machine deletes these files of the application, wherever they are in DEST
///
/// The file is part of the version, so it reaches a machine by every route, and the version's root covers it.
///
/// A machine reads it from the source, so it needs no disk space, and no `--exclude` hides it.
/// An invalid file lifts nothing.
package struct HoldLifts: Sendable {
  private enum Verb: String, Sendable {
    case leave
    case delete
  }

  /// The patterns of some lines.
  private struct Coverage: Sendable {
    var files: Exclusions = .none
    var databases: Exclusions = .none

    func contains(_ path: [UInt8], isDatabase: Bool) -> Bool {
      (isDatabase ? databases : files).contains(path)
    }
  }

  package static let maximumBytes: Int = 64 << 10
  /// Keeps several lines within a machine's report.
  private static let longestPattern: Int = 56

  private var left: Coverage = Coverage()
  private var deleted: Coverage = Coverage()

  package init() {}

  /// Blank lines, and lines that begin with "#", are comments.
  package init(parsing bytes: [UInt8]) throws(ConfigurationText.Problem) {
    guard bytes.count <= Self.maximumBytes else {
      throw .init(line: 1, detail: "the limit is \(ByteSize(UInt64(Self.maximumBytes)))")
    }
    var all: [String] = []
    var deletable: [String] = []
    var count = 0
    for (number, line) in zip(1..., try ConfigurationText.lines(of: bytes)) {
      let text = ConfigurationText.trimmed(line)
      if text.isEmpty || text.hasPrefix("#") { continue }
      let word = text.prefix { !$0.isWhitespace }
      let pattern = ConfigurationText.trimmed(text.dropFirst(word.count))
      guard let verb = Verb(rawValue: String(word)), !pattern.isEmpty else {
        throw .init(line: number, detail: "write `leave PATTERN` or `delete PATTERN`")
      }
      if let fault = ExcludeFile.misleadingCharacter(in: pattern) { throw .init(line: number, detail: fault) }
      do { count += try Exclusions([pattern]).texts.count } catch {
        throw .init(line: number, detail: printable("\(error)".utf8))
      }
      guard count <= Exclusions.maximumPatterns else {
        throw .init(line: number, detail: "the limit is \(Exclusions.maximumPatterns) patterns")
      }
      all.append(pattern)
      if verb == .delete { deletable.append(pattern) }
    }
    left = try Self.coverage(of: all)
    deleted = try Self.coverage(of: deletable)
  }

  /// A line for a whole directory may outlive its release, and must not give up a database that appears there later.
  private static func coverage(of patterns: [String]) throws(ConfigurationText.Problem) -> Coverage {
    let naming = patterns.filter { !$0.hasSuffix("/") && !$0.hasSuffix("*") }
    do { return Coverage(files: try Exclusions(patterns), databases: try Exclusions(naming)) } catch {
      throw .init(line: 1, detail: printable("\(error)".utf8))
    }
  }

  package var hasDeletions: Bool { !deleted.files.isEmpty }

  package func leaves(_ path: [UInt8], isDatabase: Bool) -> Bool {
    left.contains(path, isDatabase: isDatabase)
  }
  package func deletes(_ path: [UInt8], isDatabase: Bool) -> Bool {
    deleted.contains(path, isDatabase: isDatabase)
  }

  /// Whether a `delete` line matches the path, or the database whose journal it is.
  package func mayDelete(_ path: [UInt8]) -> Bool {
    deleted.files.contains(FileNaming.database(ofJournal: path) ?? path)
  }

  /// Tells a publisher which lines to add, such as "publish .streamdiffholds with the line 'leave /a.db'".
  package static func advice(toLeave patterns: [String]) -> String {
    let lines = patterns.map { "'leave \($0)'" }.joined(separator: ", ")
    return "publish \(ExcludeFile.holdsFile) with the \(patterns.count == 1 ? "line" : "lines") \(lines)"
  }

  /// A pattern that matches the path, and survives a report, a terminal and a shell's quotes.
  /// - Parameter path: ends in "/" for a directory.
  package static func pattern(for path: [UInt8]) -> String {
    var scalars = Glob.characters(of: path).map { character -> Unicode.Scalar in
      guard let scalar = Unicode.Scalar(character) else { return "?" }
      let isLetter = scalar.properties.isAlphabetic && !scalar.properties.isDefaultIgnorableCodePoint
      return isLetter || "0123456789/._-".unicodeScalars.contains(scalar) ? scalar : "?"
    }
    guard path.count > longestPattern else { return "/" + String(String.UnicodeScalarView(scalars)) }
    if let slash = scalars.dropLast().lastIndex(of: "/") { scalars.removeSubrange(...slash) }
    var name = String(String.UnicodeScalarView(scalars))
    guard name.utf8.count > longestPattern else { return name }
    while name.utf8.count > longestPattern { name.unicodeScalars.removeFirst() }
    return "*" + name
  }
}

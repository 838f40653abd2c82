/// What the scan of a release has noticed in its source. `ReleaseReview` decides what it means.
///
/// Names and sizes select the few files whose content is read, so the facts cost no pass over the data.
package struct SourceFacts: Sendable {
  /// A SQLite database with a write-ahead log that may hold commits.
  package struct Database: Sendable {
    package let path: [UInt8]
    /// Whether the log is known to hold commits that the database lacks. Otherwise it could not be judged.
    package let lacksCommits: Bool
    package let isLogExcluded: Bool
    /// When the log was last written, in Unix seconds.
    package let logTime: UInt64
    /// Whether the log may belong to an earlier database of that name.
    package var mayBeReplaced: Bool = false

    package init(path: [UInt8], lacksCommits: Bool, isLogExcluded: Bool, logTime: UInt64) {
      self.path = path
      self.lacksCommits = lacksCommits
      self.isLogExcluded = isLogExcluded
      self.logTime = logTime
    }
  }

  /// The former version's ignore file is missing.
  package struct LostIgnoreFile: Sendable {
    /// The first of the new files that it would have excluded.
    package let paths: [[UInt8]]
    package let count: Int

    package init(paths: [[UInt8]], count: Int) {
      self.paths = paths
      self.count = count
    }
  }

  package static let ignoreFile: String = ".streamdiffignore"

  /// The sizes of a Git LFS pointer without extensions, with either line ending.
  package static let pointerSizes: ClosedRange<UInt64> = 124...142
  /// The number of private files whose former modes stand for those of all.
  private static let sampleSize: Int = 32
  private static let pointerHeaders: [String] = [
    "version https://git-lfs.github.com/spec/v1", "version https://hawser.github.com/spec/v1",
  ]
  /// These endings mark a settings file as an example without values.
  private static let exampleSuffixes: [String] = [".example", ".sample", ".template", ".dist", ".defaults"]
  private static let keySuffixes: [String] = ["key", ".pem", ".p12", ".pfx"]

  /// The path of the source, for a command in a message.
  package let source: String
  /// The number of regular files.
  package var files: Int = 0
  /// Whether the source has files or links, and all of them are empty or dead.
  package var isHollow: Bool = false
  package var pointers: [[UInt8]] = []
  /// Those whose log the version lacks.
  package var databases: [Database] = []
  /// Those whose log the version includes.
  package var databasesWithLogs: [Database] = []
  /// The SQLite databases that may hold half a transaction, because they have a hot journal.
  package var tornDatabases: [[UInt8]] = []
  /// The `.env` files and private keys.
  package var secrets: [[UInt8]] = []
  /// The absolute links that lead into the source.
  package var inwardLinks: [[UInt8]] = []
  /// The files that others may not read.
  package var privateFiles: [[UInt8]] = []

  /// The ignore files below the top directory.
  package var nestedIgnoreFiles: [[UInt8]] = []
  package var lostIgnoreFile: LostIgnoreFile?

  package init(source: String) { self.source = source }

  /// The paths that give a finding if they are new.
  package var suspects: [[UInt8]] {
    let logs = databasesWithLogs.map { WriteAheadFile.log(of: $0.path) }
    return pointers + secrets + inwardLinks + databases.map(\.path) + logs
  }

  /// Evenly spaced private files; none unless most files are private.
  package var privateSample: [[UInt8]] {
    guard 2 * privateFiles.count > files else { return [] }
    let count = min(Self.sampleSize, privateFiles.count)
    return (0..<count).map { privateFiles[$0 * privateFiles.count / count] }
  }

  // MARK: Recognizing files

  package static func isPointer(_ content: [UInt8]) -> Bool {
    let lines = content.split { $0 == UInt8(ascii: "\n") || $0 == UInt8(ascii: "\r") }
    guard lines.count == 3, pointerHeaders.contains(where: { lines[0].elementsEqual($0.utf8) }) else {
      return false
    }
    return lines[1].starts(with: "oid sha256:".utf8) && lines[2].starts(with: "size ".utf8)
  }

  /// Whether a name is `.env`, or a variant such as `.env.production`.
  package static func isSettingsFile(named name: ArraySlice<UInt8>) -> Bool {
    guard name.starts(with: ".env".utf8) else { return false }
    if name.count == ".env".utf8.count { return true }
    return name.starts(with: ".env.".utf8) && !exampleSuffixes.contains { ends(name, with: $0) }
  }

  /// Whether a file is worth reading for `isPrivateKey`.
  package static func mayBePrivateKey(named name: ArraySlice<UInt8>, size: UInt64) -> Bool {
    guard size <= UInt64(PrivateKeyFile.maximumBytes) else { return false }
    return name.starts(with: "id_".utf8) || keySuffixes.contains { ends(name, with: $0) }
  }

  package static func isPrivateKey(_ content: [UInt8], named name: ArraySlice<UInt8>) -> Bool {
    // Public keys and presentations end in `.key` too, so only the content counts for those.
    PrivateKeyFile.holdsKey(content, named: ends(name, with: ".key") ? [] : Array(name))
  }

  private static func ends(_ name: ArraySlice<UInt8>, with suffix: String) -> Bool {
    name.suffix(suffix.utf8.count).elementsEqual(suffix.utf8)
  }
}

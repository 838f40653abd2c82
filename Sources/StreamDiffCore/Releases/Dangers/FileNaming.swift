/// Recognizes files by their paths.
package enum FileNaming {
  private static let journalSuffixes: [String] = ["-wal", "-journal", "-shm"]

  /// - Returns: `nil` unless SQLite gives this name to a journal, or to its index.
  package static func database(ofJournal path: [UInt8]) -> [UInt8]? {
    let suffix = journalSuffixes.first { path.reversed().starts(with: $0.utf8.reversed()) }
    return suffix.map { path.dropLast($0.utf8.count) }
  }

  /// Matches `app.log`, `app.log.2.gz`, `error_log`, `nohup.out`, and `logs/today` or `log/app.txt`.
  package static func isLog(_ path: [UInt8]) -> Bool {
    var components = String(decoding: path, as: UTF8.self).lowercased().split(separator: "/")
    guard let name = components.popLast() else { return false }
    let words = name.split { $0 == "." || $0 == "_" || $0 == "-" }
    // LevelDB and Kafka keep their data in files such as 000012.log.
    if words.count == 2, words[1] == "log", words[0].first == "0", words[0].allSatisfy(\.isNumber) {
      return false
    }
    let rotationWords: [Substring] = ["gz", "xz", "zst", "bz2", "old"]
    let ending = words.last { !$0.allSatisfy(\.isNumber) && !rotationWords.contains($0) }
    if ending == "log" || name == "nohup.out" { return true }
    guard components.contains("log") || components.contains("logs") else { return false }
    // A diary's photo may lie in such a directory too.
    return ending == name.prefix { $0 != "." } || !name.contains(".")
      || ["txt", "out", "err"].contains(ending)
  }
}

import StreamDiffCore

/// What a version remembers of its release's patterns: those of each file, followed by a mark, and then those of the flags.
///
/// A mark is an exception that matches no path, so release 0.10.0 reads a record as plain patterns. Its own records have no
/// marks, and so count as flags.
package struct PatternRecord: Sendable {
  private static let ignoreFileMark: String = Exclusions.exceptionMark + "/./ignore"
  private static let listMark: String = Exclusions.exceptionMark + "/./list"

  package let entries: [String]

  package init(entries: [String]) { self.entries = entries }

  /// Drops what exceeds the limits of a ledger.
  /// - Parameter lists: the patterns of each `--exclude-from`.
  package init(ignored: [String], lists: [[String]] = [], flags: [String] = []) {
    func file(_ patterns: [String], _ mark: String) -> [String] {
      patterns.allSatisfy(Exclusions.isException) ? patterns : patterns + [mark]
    }
    let all = file(ignored, Self.ignoreFileMark) + lists.flatMap { file($0, Self.listMark) } + flags
    var bytes = 0
    // An exception before the first exclusion keeps nothing back.
    entries = all.drop(while: Exclusions.isException).prefix(Exclusions.maximumPatterns).prefix { pattern in
      bytes += pattern.utf8.count
      return bytes <= Exclusions.maximumSentBytes
    }.map(\.self)
  }

  /// The patterns that a later release lacks because their file or flag is gone. A file without exclusions counts as gone.
  /// An edit of a file is the user's decision, and so is a flag that has given way to a narrower flag.
  func patterns(lostIn later: PatternRecord) -> Set<String> {
    var lost: [String] = []
    var group: [String] = []
    for entry in entries {
      if Self.isMark(entry) {
        if later.entries.count(where: { $0 == entry }) < entries.count(where: { $0 == entry }) {
          lost += group
        }
        group = []
      } else if !Exclusions.isException(entry) {
        group.append(entry)
      }
    }
    let flags = later.entries.reversed().prefix { !Self.isMark($0) }
    let added = Set(flags).subtracting(entries).filter { !Exclusions.isException($0) }
    lost += group.filter { flag in
      let rule = (try? Exclusions([flag])) ?? .none
      return !added.contains { rule.contains($0.trimmingPrefix("/").utf8) }
    }
    return Set(lost).subtracting(later.entries)
  }

  private static func isMark(_ entry: String) -> Bool { entry == ignoreFileMark || entry == listMark }
}

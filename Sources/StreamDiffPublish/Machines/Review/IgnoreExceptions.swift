import StreamDiffCore

/// The lines `!PATH` among the patterns of a release, with which its user ships a file on purpose.
package struct IgnoreExceptions: Sendable {
  private let patterns: [String]

  /// - Parameter patterns: all of the release's own patterns, as `Exclusions` takes them.
  package init(among patterns: [String]) { self.patterns = patterns }

  /// The paths that no exception names. One for a whole directory, or with a `*` in the file's name, was not written with
  /// this file in mind.
  package func unnamed(among paths: [[UInt8]]) -> [[UInt8]] {
    guard !paths.isEmpty else { return [] }
    let exceptions = Self.exceptions(among: patterns)
    let exact = Set(exceptions)
    let rest = paths.filter { !exact.contains(ExposedCredential.pattern(for: $0)) }
    guard !rest.isEmpty else { return [] }
    let precise = exceptions.filter { $0.split(separator: "/").last?.contains("*") == false }
    let matchers = precise.compactMap { try? Exclusions([$0]) }
    return rest.filter { path in
      !matchers.contains { $0.contains(path) && !$0.contains(path[..<BytePath(path).name.startIndex]) }
    }
  }

  /// Finds the files that the former version's lost patterns exclude, unless the user has made an exception since.
  /// - Parameter paths: lists the source's files. It is called only if a pattern is lost.
  package func keptBack(by former: PatternRecord, in present: PatternRecord, among paths: () -> [[UInt8]])
    -> SourceFacts.KeptBack
  {
    let lost = former.patterns(lostIn: present)
    let remaining = former.entries.filter { Exclusions.isException($0) || lost.contains($0) }
    guard !lost.isEmpty, let rules = try? Exclusions(remaining) else { return SourceFacts.KeptBack() }
    let added = Self.exceptions(among: patterns.filter { !former.entries.contains($0) })
    let lifted = (try? Exclusions(added)) ?? .none
    let matched = paths().filter { rules.contains($0) && !lifted.contains($0) }
    return SourceFacts.KeptBack(paths: unnamed(among: matched), rules: rules)
  }

  private static func exceptions(among patterns: [String]) -> [String] {
    patterns.filter(Exclusions.isException).map {
      String(decoding: $0.utf8.dropFirst(Exclusions.exceptionMark.utf8.count), as: UTF8.self)
    }
  }
}

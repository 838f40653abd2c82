/// Finds a pattern that protects nothing by mistake, by trying its likely corrections on the paths of a tree.
///
/// A pattern is a mistake if a correction matches a path that the exclusions leave unprotected, unless the tree shows that the
/// pattern is meant as it is written.
///
/// The corrections are guesses, so they apply only to flags. A file of patterns often comes from a template, in which
/// `*.py,cover` means what it says. A mistake ends a command with exit code 5, but a machine still takes a rollback.
package struct PatternReview: Sendable {
  package struct Mistake: Hashable, Sendable {
    package let pattern: String
    package let correction: String
    /// Why the pattern does not match.
    package let reason: String
    /// One of the paths that only the correction matches.
    package let path: [UInt8]
  }

  private struct Suspect {
    let pattern: String
    let correction: String
    let reason: String
    let written: Exclusions
    let corrected: Exclusions
    /// The most names in a path that either form matches, without the contents of a matching directory.
    let depth: Int
    var unprotectedPath: [UInt8]?

    /// - Returns: `nil` if the correction is no valid pattern.
    init?(_ pattern: String, correction: String, because reason: String) {
      guard let written = try? Exclusions([pattern]), let corrected = try? Exclusions([correction]),
        let glob = try? Glob(correction)
      else { return nil }
      self.pattern = pattern
      self.correction = correction
      self.reason = reason
      self.written = written
      self.corrected = corrected
      let isBounded = correction.hasPrefix("/") && !glob.tokens.contains(where: \.crossesNames)
      depth = isBounded ? pattern.split(separator: "/").count : .max
    }
  }

  private let exclusions: Exclusions
  private var suspects: [Suspect] = []

  /// - Parameters:
  ///   - patterns: those of the exclusions that come from flags; `nil` for all.
  ///   - treePaths: the ways to write the path of the tree itself, each with a final "/".
  package init(_ exclusions: Exclusions, reviewing patterns: [String]? = nil, treePaths: [String]) {
    self.exclusions = exclusions
    let reviewed = patterns.flatMap { try? Exclusions($0) } ?? exclusions
    for pattern in reviewed.texts where !Exclusions.isException(pattern) {
      suspects += Self.suspects(for: pattern, treePaths: treePaths)
    }
  }

  private static func suspects(for pattern: String, treePaths: [String]) -> [Suspect] {
    var found: [Suspect?] = []
    for path in treePaths where pattern.hasPrefix(path) && pattern != path {
      let correction = "/" + pattern.dropFirst(path.count)
      found.append(
        Suspect(pattern, correction: correction, because: "patterns are relative to that directory"))
    }
    if pattern.hasPrefix("- ") {
      found.append(
        Suspect(pattern, correction: String(pattern.dropFirst(2)), because: "the dash is part of the name"))
    }
    let parts = pattern.split(separator: ",", omittingEmptySubsequences: false)
    let trimmed = parts.map { ConfigurationText.trimmed($0) }.joined(separator: ",")
    if parts.count > 1, !pattern.contains("{") {
      found.append(
        Suspect(pattern, correction: "{\(trimmed)}", because: "a comma does not separate patterns"))
    } else if trimmed != pattern {
      found.append(Suspect(pattern, correction: trimmed, because: "a space is part of the name"))
    } else if parts.count > 1, !pattern.contains("}") {
      found.append(Suspect(pattern, correction: pattern + "}", because: "a brace is not closed"))
    }
    return found.compactMap(\.self)
  }

  /// The likely corrections of a flag that takes a plain path. Each is a list of paths, with the reason for it.
  package static func corrections(ofPath path: String, treePaths: [String]) -> [(
    paths: [String], reason: String
  )] {
    var found: [(paths: [String], reason: String)] = []
    for tree in treePaths where path.hasPrefix(tree) && path != tree {
      found.append(([String(path.dropFirst(tree.count))], "the flag takes a path relative to that directory"))
    }
    let parts = path.split(separator: ",").map { ConfigurationText.trimmed($0) }.filter { !$0.isEmpty }
    if path.contains(",") { found.append((parts, "a comma does not separate paths")) }
    let words = path.split(separator: " ", omittingEmptySubsequences: false).prefix { !$0.hasPrefix("#") }
    let bare = ConfigurationText.trimmed(words.joined(separator: " ")).filter { !"\"'".contains($0) }
    if bare != path, !bare.isEmpty {
      found.append(([bare], "spaces, quotes and comments are part of the name"))
    }
    return found
  }

  /// Whether the verdict may depend on the entries of this directory. For most lists of patterns, it depends on none.
  /// - Parameter directory: ends in "/", and is empty for the top of the tree.
  package func needsEntries(of directory: [UInt8]) -> Bool {
    let depth = directory.count { $0 == UInt8(ascii: "/") }
    guard suspects.contains(where: { depth < $0.depth }) else { return false }
    return directory.isEmpty || !exclusions.contains(directory)
  }

  /// Takes an entry of the tree.
  /// - Parameter path: ends in "/" for a directory.
  package mutating func note(_ path: [UInt8]) {
    suspects.removeAll { $0.written.contains(path) && !$0.corrected.contains(path) }
    for index in suspects.indices where suspects[index].unprotectedPath == nil {
      if suspects[index].corrected.contains(path), !exclusions.contains(path) {
        suspects[index].unprotectedPath = path
      }
    }
  }

  /// The verdict, once the review has taken all entries that it needs.
  package var mistake: Mistake? {
    for suspect in suspects {
      guard let path = suspect.unprotectedPath else { continue }
      return Mistake(
        pattern: suspect.pattern, correction: suspect.correction, reason: suspect.reason, path: path)
    }
    return nil
  }
}

extension Glob.Token {
  fileprivate var crossesNames: Bool { self == .acrossNames || self == .directories }
}

/// The paths that a push or a pull ignores on both sides: those that match a pattern, and everything below a
/// directory that matches one. Keys of plain keyspaces count as paths.
public struct Exclusions: Equatable, Sendable {
  /// Each pattern takes time for each path.
  public static let maximumPatterns = 1000
  /// The limit for all patterns together that a client sends to a server.
  public static let maximumSentBytes = 64 << 10

  /// Begins a pattern that includes again what earlier ones exclude, as "!" does in a file. Releases without exceptions
  /// find it invalid, so a server cannot mistake it for a name.
  package static let exceptionMark = "[[:not:]]"

  private typealias Rule = PatternMatcher.Rule

  private var matcher: PatternMatcher
  private var patterns: [Rule] { matcher.rules }
  /// The patterns as the user wrote them, each followed by the alternatives of its braces.
  public let texts: [String]
  /// Everything outside the selection is excluded too.
  package var selection: PathSelection?

  public static let none = Exclusions()
  private init() { (matcher, texts) = (PatternMatcher([]), []) }

  /// Checks the limit for patterns that are sent to a peer.
  public init(sent patterns: [String]) throws(Glob.Problem) {
    try self.init(patterns)
    try checkSentBytes()
  }

  /// A pattern with `{a,b}` matches each alternative, and its own text.
  public init(_ patterns: [String]) throws(Glob.Problem) {
    var (expanded, rest): ([String], ArraySlice<String>) = ([], patterns[...])
    while let text = rest.popFirst() {
      let (mark, pattern) = Self.split(text)
      _ = try Glob(pattern)
      guard let alternatives = Braces.alternatives(of: pattern, limit: Self.maximumPatterns) else {
        throw Glob.Problem(pattern: pattern, reason: "it has more than \(Self.maximumPatterns) alternatives")
      }
      var seen: Set<String> = ["", "/"]
      let added: [String] = alternatives.filter { seen.insert($0).inserted }.map { mark + $0 }
      // The patterns may be the `texts` of other exclusions.
      if rest.starts(with: added) { rest = rest.dropFirst(added.count) }
      expanded += [text] + added
      if expanded.count > Self.maximumPatterns { break }
    }
    try self.init(expanded: expanded + rest)
  }

  init(expanded patterns: [String]) throws(Glob.Problem) {
    guard patterns.count <= Self.maximumPatterns else {
      throw Glob.Problem(
        pattern: patterns[Self.maximumPatterns],
        reason: "there are \(patterns.count) patterns; the limit is \(Self.maximumPatterns)")
    }
    var rules: [Rule] = []
    for (mark, pattern) in patterns.map(Self.split) {
      rules.append(Rule(glob: try Glob(pattern), isException: !mark.isEmpty))
    }
    (matcher, texts) = (PatternMatcher(rules), patterns)
  }

  func checkSentBytes() throws(Glob.Problem) {
    let bytes = texts.reduce(0) { $0 + $1.utf8.count }
    guard bytes <= Self.maximumSentBytes else {
      throw Glob.Problem(
        pattern: texts[0],
        reason: "together with the others it has \(bytes) bytes; the limit is \(Self.maximumSentBytes)")
    }
  }

  private static func split(_ text: String) -> (mark: String, pattern: String) {
    guard isException(text) else { return ("", text) }
    return (exceptionMark, String(decoding: text.utf8.dropFirst(exceptionMark.utf8.count), as: UTF8.self))
  }

  package static func isException(_ text: String) -> Bool { text.utf8.starts(with: exceptionMark.utf8) }

  public var isEmpty: Bool { patterns.isEmpty && selection == nil }

  /// If so, a directory may be included although a file of its name would be excluded.
  package var hasExceptions: Bool { patterns.contains(where: \.isException) }

  /// Also excludes the `lost+found` at the top. That is for a local scan only: `texts` does not tell a peer.
  package var sparingLostAndFound: Exclusions {
    var exclusions = self
    do {
      exclusions.matcher = PatternMatcher(patterns + [Rule(glob: try Glob("/\(Volume.lostAndFound)/"))])
    } catch {
      preconditionFailure("\(error)")
    }
    return exclusions
  }

  /// The first pattern that matches no path in a directory, because it has an empty name, "." or "..". (Keys of plain keyspaces
  /// may have such names.)
  public var matchingNoPath: String? {
    texts.map { Self.split($0).pattern }.first { text in
      var names = text.split(separator: "/", omittingEmptySubsequences: false)[...]
      if names.first == "" { names.removeFirst() }
      if names.last == "" { names.removeLast() }
      return names.contains { ["", ".", ".."].contains($0) }
    }
  }

  /// Whether a pattern matches the path or one of its parent directories, or the path is outside the selection. A scan asks
  /// before it knows the type of a name, so the name of a directory above the selection is not excluded even without its "/".
  /// - Parameter path: ends in "/" for a directory.
  public func contains(_ path: some Collection<UInt8>) -> Bool {
    if let selection, !selection.includes(path), !selection.leadsThrough(path) { return true }
    return !patterns.isEmpty && matcher.excludes(Array(path))
  }
}

/// The paths that a push or a pull ignores on both sides: those that match a pattern, and everything below a
/// directory that matches one. Keys of plain keyspaces count as paths.
public struct Exclusions: Equatable, Sendable {
  /// Each pattern takes time for each path.
  public static let maximumPatterns = 1000
  /// The limit for all patterns together that a client sends to a server.
  public static let maximumSentBytes = 64 << 10

  private var patterns: [Glob]
  /// The patterns as the user wrote them.
  public let texts: [String]
  /// Everything outside the selection is excluded too.
  package var selection: PathSelection?

  public static let none = Exclusions()
  private init() { (patterns, texts) = ([], []) }

  /// Checks the limit for patterns that are sent to, or were received from, a peer.
  public init(sent patterns: [String]) throws(Glob.Problem) {
    let bytes = patterns.reduce(0) { $0 + $1.utf8.count }
    guard bytes <= Self.maximumSentBytes else {
      throw Glob.Problem(
        pattern: patterns[0],
        reason: "together with the others it has \(bytes) bytes; the limit is \(Self.maximumSentBytes)")
    }
    try self.init(patterns)
  }

  public init(_ patterns: [String]) throws(Glob.Problem) {
    guard patterns.count <= Self.maximumPatterns else {
      throw Glob.Problem(
        pattern: patterns[Self.maximumPatterns],
        reason: "there are \(patterns.count) patterns; the limit is \(Self.maximumPatterns)")
    }
    var globs: [Glob] = []
    for pattern in patterns { globs.append(try Glob(pattern)) }
    (self.patterns, texts) = (globs, patterns)
  }

  /// What a client asks the server to leave out.
  package init(requestedIn hello: Hello) throws(SyncProtocolError) {
    do { try self.init(sent: hello.exclude) } catch { throw .violation("exclude: \(error)") }
    guard !hello.paths.isEmpty else { return }
    do { selection = try PathSelection(hello.paths) } catch { throw .violation("paths: \(error)") }
  }

  public var isEmpty: Bool { patterns.isEmpty && selection == nil }

  /// Also excludes the `lost+found` at the top. That is for a local scan only: `texts` does not tell a peer.
  package var sparingLostAndFound: Exclusions {
    var exclusions = self
    do { exclusions.patterns.append(try Glob("/\(Volume.lostAndFound)/")) } catch {
      preconditionFailure("\(error)")
    }
    return exclusions
  }

  /// The first pattern that matches no path in a directory, because it has an empty name, "." or "..". (Keys of plain keyspaces
  /// may have such names.)
  public var matchingNoPath: String? {
    texts.first { text in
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
    guard !patterns.isEmpty else { return false }
    let characters = Glob.characters(of: path)
    var start = 0
    for end in characters.indices where characters[end] == Glob.slash {
      if matches(characters[..<end], nameFrom: start, isDirectory: true) { return true }
      start = end + 1
    }
    return start < characters.count && matches(characters[...], nameFrom: start, isDirectory: false)
  }

  private func matches(_ path: ArraySlice<UInt32>, nameFrom start: Int, isDirectory: Bool) -> Bool {
    patterns.contains { pattern in
      guard isDirectory || !pattern.matchesDirectoriesOnly else { return false }
      return pattern.matches(pattern.isAnchored ? path : path[start...])
    }
  }
}

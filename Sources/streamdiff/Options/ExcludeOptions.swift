import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService

/// The patterns of paths that a transfer or a comparison ignores on both sides.
struct ExcludeOptions: ParsableArguments {
  private static let negationAdvice: String =
    "! makes an exception only in the file of --exclude-from; write \\! for a name that begins with it"

  @Option(parsing: .singleValue, help: ArgumentHelp("Skip paths that match. Repeatable.", valueName: "glob"))
  var exclude: [String] = []
  @Option(
    parsing: .singleValue, help: ArgumentHelp("Read such patterns, one per line.", valueName: "file"),
    completion: .file())
  var excludeFrom: [String] = []

  var isGiven: Bool { !exclude.isEmpty || !excludeFrom.isEmpty }

  var inputs: [PullInput] { excludeFrom.compactMap { PullInput("--exclude-from", $0) } }

  /// The patterns of each file. Call it only once, because a file may be a pipe.
  func lists() throws(ValidationError) -> [[String]] {
    try excludeFrom.map { path throws(ValidationError) in
      let name = "--exclude-from \(printable(PathText.bytes(path)))"
      guard path != "-" else { throw ValidationError("\(name): write /dev/stdin for standard input") }
      let found: [String]
      do throws(ClientFailure) { found = try PatternFile.patterns(at: path, named: name) } catch {
        throw ValidationError(error.detail)
      }
      if found.isEmpty { Output.complain("\(name) has no patterns, so it excludes nothing") }
      return found
    }
  }

  /// The patterns of the flags and the files.
  /// - Parameter read: the result of `lists`, if the caller has it.
  func patterns(with read: [[String]]? = nil) throws(ValidationError) -> [String] {
    for pattern in exclude {
      let negation: String? = pattern.hasPrefix("!") ? Self.negationAdvice : nil
      guard let fault = negation ?? ExcludeFile.misleadingCharacter(in: pattern) else { continue }
      throw ValidationError("--exclude '\(printable(pattern.utf8.prefix(80)))': \(fault)")
    }
    let files = if let read { read } else { try lists() }
    var patterns = Array(files.joined())
    // As in git, no exception in a file overrides the command line.
    patterns = patterns.contains(where: Exclusions.isException) ? patterns + exclude : exclude + patterns
    do { _ = try Exclusions(patterns) } catch { throw ValidationError("--exclude: \(error)") }
    return patterns
  }

  /// As `patterns`, for a pull or a comparison, which sends them to the server.
  /// - Parameter paths: the values of `--path`.
  func sent(selecting paths: [String]) throws(ValidationError) -> Exclusions {
    let patterns = try patterns()
    do { return try Exclusions(patterns: patterns, paths: paths) } catch {
      throw ValidationError(error.detail)
    }
  }

  /// Returns a check for the rounds of `--follow`, which throws once a file has other patterns. Pipes are not read again.
  ///
  /// Call it before `patterns`, so that it misses no change.
  func makeChangeCheck() -> @Sendable () async throws -> Void {
    let files = excludeFrom.compactMap { path in Self.patterns(inRegularFile: path).map { (path, $0) } }
    return {
      for (path, patterns) in files where Self.patterns(inRegularFile: path) != patterns {
        // An editor may be saving the file.
        try await Task.sleep(for: .milliseconds(250))
        guard Self.patterns(inRegularFile: path) != patterns else { continue }
        throw ClientFailure(
          .refused,
          "--exclude-from \(printable(PathText.bytes(path))) has changed or is gone: start the command again to apply its patterns"
        )
      }
    }
  }

  private static func patterns(inRegularFile path: String) -> [String]? {
    var status = stat()
    guard stat(PathText.cString(path), &status) == 0, status.st_mode & S_IFMT == S_IFREG else { return nil }
    guard let patterns = try? PatternFile.patterns(at: path, named: path) else { return nil }
    // Only exceptions make the order matter.
    return patterns.contains(where: Exclusions.isException) ? patterns : Set(patterns).sorted()
  }
}

import StreamDiffCore
import StreamDiffFiles

extension EntryPoints {
  static let excludeFile = EntryPoint(
    "exclude-file", shape: .lines,
    dictionary: [
      "#", ";", "!", "+ ", "- ", "\\", "\\ ", "**/", "/***", "{a,b}", "'", "\u{a0}", "\u{feff}", "\r",
    ].map {
      Array($0.utf8)
    },
    seeds: { ["# logs\n*.log\n\n/build/\n", "\u{feff}\\#a\r\n  [a-z]? b\\ \r\n"].map { Array($0.utf8) } }
  ) { input, seen in
    let lines = input.split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false)
    let patterns: [String]
    do throws(ConfigurationText.Problem) {
      patterns = try ExcludeFile.patterns(in: input)
    } catch {
      try require(1...lines.count ~= error.line, "line \(error.line) of \(lines.count)")
      try require(error.detail.utf8.allSatisfy { $0 >= 0x20 }, "the message has a control character")
      return seen.note(String(error.detail.suffix(16)))
    }
    seen.note(count: patterns.count)
    try require((try? Exclusions(patterns)) != nil, "an accepted pattern is invalid")
    let windows = try? ExcludeFile.patterns(in: Array(lines.joined(separator: "\r\n".utf8)))
    try require(windows == patterns, "CRLF changes the patterns")
    let texts = patterns.map { text in
      let rest = text.unicodeScalars.dropFirst(Exclusions.exceptionMark.count)
      return Exclusions.isException(text) ? "!" + String(rest) : text
    }
    let written = try? ExcludeFile.patterns(in: Array(texts.map { "\t\($0) \n" }.joined().utf8))
    try require(written == patterns, "the patterns do not read back")
  }

  static let secretFile = EntryPoint(
    "secret-file", shape: .lines,
    dictionary: [
      "_authToken", "=", "\"auth\":", "${", "-----BEGIN ", " PRIVATE KEY-----", " BLOCK", "sdtoken1", "...",
    ].map { Array($0.utf8) },
    seeds: {
      let digits = Base64.encode([UInt8](100..<148))
      return [
        "//a/:_authToken=abc\n", "-----BEGIN PRIVATE KEY-----\n\(digits)\n", "{\"auth\": \"\"}",
        "sdtoken1\(digits)",
      ].map { Array($0.utf8) }
    }
  ) { input, seen in
    let paths = [".npmrc", ".docker/config.json", "a.pem", "a.env", "notes"]
    let verdicts = paths.map { SecretFile.holdsSecret(input, at: Array($0.utf8)) }
    let hasToken = input.withUnsafeBytes(SecretContent.holdsToken)
    seen.note("\(verdicts) \(hasToken)")
    let moved = Array("text\n".utf8) + input
    try require(moved.withUnsafeBytes(SecretContent.holdsToken) == hasToken, "the place of a token matters")
    guard input.withUnsafeBytes(SecretContent.holdsKey) else { return }
    try require(!verdicts.contains(false), "a name hides a key")
  }

  /// Takes the paths of `--path` as parts, and a path of the keyspace as the last one.
  static let pathSelection = EntryPoint(
    "path-selection", shape: .parts, dictionary: ["/", "./", "..", "a/b", "0"].map { Array($0.utf8) },
    seeds: {
      [["a/b", "a/b/c"], ["./a//b/", "c", "a/"], ["a/b", "a/b0"]].map { paths in
        paths.flatMap { Shape.parts.part(Array($0.utf8)) }
      }
    }
  ) { input, seen in
    var parts = Shape.parts.split(input).map { Array($0.dropFirst(2)) }
    guard let path = parts.popLast(), !path.contains(0), let selection = try? PathSelection(parts) else {
      return seen.note("refused")
    }
    let ranges = selection.ranges.count { $0.contains(path + [0]) }
    seen.note(count: ranges)
    try require(ranges == (selection.includes(path) ? 1 : 0), "\(ranges) ranges have \(printable(path))")
    try require((try? PathSelection(selection.paths)) == selection, "the server reads another selection")
  }
}

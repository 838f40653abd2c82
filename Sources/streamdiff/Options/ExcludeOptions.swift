import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService

/// The patterns of paths that a transfer or a comparison ignores on both sides.
struct ExcludeOptions: ParsableArguments {
  @Option(parsing: .singleValue, help: ArgumentHelp("Skip paths that match. Repeatable.", valueName: "glob"))
  var exclude: [String] = []
  @Option(
    parsing: .singleValue, help: ArgumentHelp("Read such patterns, one per line.", valueName: "file"),
    completion: .file())
  var excludeFrom: [String] = []

  var isGiven: Bool { !exclude.isEmpty || !excludeFrom.isEmpty }

  /// Reads the files. Call it only once, because a file may be a pipe.
  func patterns() throws(ValidationError) -> [String] {
    var patterns = exclude
    for path in excludeFrom {
      let name = "--exclude-from \(printable(PathText.bytes(path)))"
      let bytes = try Self.read(path, named: name)
      let found: [String]
      do { found = try ExcludeFile.patterns(in: bytes) } catch { throw ValidationError("\(name), \(error)") }
      if found.isEmpty { Output.complain("\(name) has no patterns, so it excludes nothing") }
      patterns += found
    }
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

  private static func read(_ path: String, named name: String) throws(ValidationError) -> [UInt8] {
    guard path != "-" else { throw ValidationError("\(name): write /dev/stdin for standard input") }
    func failure() -> ValidationError { ValidationError("\(name): \(String(cString: strerror(errno)))") }
    guard let file = fopen(PathText.cString(path), "re") else { throw failure() }
    defer { fclose(file) }
    var bytes = [UInt8](repeating: 0, count: ExcludeFile.maximumBytes + 1)
    let count = fread(&bytes, 1, ExcludeFile.maximumBytes + 1, file)
    guard ferror(file) == 0 else { throw failure() }
    guard count <= ExcludeFile.maximumBytes else {
      throw ValidationError("\(name) is larger than \(readable(binary: ExcludeFile.maximumBytes))")
    }
    return Array(bytes[..<count])
  }
}

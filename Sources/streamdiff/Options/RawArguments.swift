import ArgumentParser
import Glibc
import StreamDiffService

/// Reads the command line as bytes. Swift replaces invalid UTF-8, so two different keys or paths could become the same.
enum RawArguments {
  /// Converts the paths of a transfer or of `ls` with `PathText`, and exits if any other argument is not UTF-8.
  static func checked() -> [String] {
    let raw = (0..<Int(CommandLine.argc)).dropFirst().compactMap { CommandLine.unsafeArgv[$0] }
    let converted = raw.map { PathText.string(cString: $0) }
    let texts = raw.map { String(validatingCString: $0) }
    guard texts != converted else { return converted }
    var paths = transferPaths(in: converted)
    return raw.indices.map { index in
      let argument = converted[index]
      if let use = paths.firstIndex(where: {
        [$0, "--path=\($0)", "--exclude-from=\($0)"].contains(argument)
      }) {
        paths.remove(at: use)
        return argument
      }
      if let text = texts[index] { return text }
      Output.complain(
        "argument \(index + 1) is not valid UTF-8; other keys can be read and written as NDJSON (key_base64), other values "
          + "through standard input")
      exit(64)
    }
  }

  private static func transferPaths(in arguments: [String]) -> [String] {
    do {
      switch try StreamDiff.parseAsRoot(arguments) {
      case let listing as ListFiles: return [listing.path].compactMap(\.self)
      case let push as Push: return [push.source.text] + push.flags.exclusions.excludeFrom
      case let pull as Pull: return [pull.dest.text] + pull.flags.paths + pull.flags.exclusions.excludeFrom
      case let publish as Publish: return [publish.source] + publish.exclusions.excludeFrom
      case let deploy as Deploy: return [deploy.dest] + deploy.paths + deploy.exclusions.excludeFrom
      case let verify as Verify:
        return [verify.path?.text].compactMap(\.self) + verify.paths + verify.exclusions.excludeFrom
      default: return []
      }
    } catch {
      // The caller parses them again, and reports the mistake.
      return arguments
    }
  }
}

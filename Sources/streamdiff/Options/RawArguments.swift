import ArgumentParser
import Glibc
import StreamDiffService

/// Reads the command line as bytes. Swift replaces invalid UTF-8, so two different keys or paths could become the same.
enum RawArguments {
  /// Converts the path of a transfer or of `ls` with `PathText`, and exits if any other argument is not UTF-8.
  static func checked() -> [String] {
    let raw = (0..<Int(CommandLine.argc)).dropFirst().compactMap { CommandLine.unsafeArgv[$0] }
    let converted = raw.map { PathText.string(cString: $0) }
    let texts = raw.map { String(validatingCString: $0) }
    guard texts != converted else { return converted }
    let path = transferPath(in: converted)
    return raw.indices.map { index in
      if converted[index] == path, converted.firstIndex(of: converted[index]) == index {
        return converted[index]
      }
      if let text = texts[index] { return text }
      Output.complain(
        "argument \(index + 1) is not valid UTF-8; other keys can be read and written as NDJSON (key_base64), other values "
          + "through standard input")
      exit(64)
    }
  }

  private static func transferPath(in arguments: [String]) -> String? {
    do {
      let command = try StreamDiff.parseAsRoot(arguments)
      if let listing = command as? ListFiles { return listing.path }
      return ((command as? Push)?.source ?? (command as? Pull)?.dest ?? (command as? Verify)?.path)?.text
    } catch {
      StreamDiff.exit(withError: error)
    }
  }
}

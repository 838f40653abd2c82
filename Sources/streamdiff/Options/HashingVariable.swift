import ArgumentParser
import Glibc
import StreamDiffCore

extension SHA256Method {
  /// Applies `STREAMDIFF_SHA256`, if it is set.
  static func forceFromEnvironment() throws {
    guard let name = getenv("STREAMDIFF_SHA256").map({ String(cString: $0) }), !name.isEmpty else { return }
    do { try force(name) } catch {
      Output.complain(
        "cannot use STREAMDIFF_SHA256=\(printable(name.utf8)): \(error). Unset it to let streamdiff choose.")
      throw ExitCode.validationFailure
    }
  }
}

import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport
import Synchronization

/// Finds named remotes in the user's configuration file. Only a command that names a remote reads the file.
enum Remotes {
  private static let selection = Mutex<Remote?>(nil)

  /// The remote of `--remote`. Like the environment, it supplies defaults to all option groups of the process, and does
  /// not change while a command runs.
  static var selected: Remote? { selection.withLock { $0 } }

  static func select(_ name: String?) throws(ValidationError) {
    let remote = try name.map(named)
    selection.withLock { $0 = remote }
  }

  private static var home: String? { absolutePath(in: "HOME") }
  private static var directory: String? {
    (absolutePath(in: "XDG_CONFIG_HOME") ?? home.map { $0 + "/.config" }).map { $0 + "/streamdiff" }
  }
  static var path: String? { directory.map { $0 + "/config" } }

  static func named(_ name: String) throws(ValidationError) -> Remote {
    guard let directory, let path else {
      throw ValidationError(
        "set HOME or XDG_CONFIG_HOME to the absolute path under which remotes are defined")
    }
    let bytes: [UInt8]
    do { bytes = try CredentialFile.read(path) } catch {
      throw ValidationError("\(error); define a remote there with the lines [NAME] and server = HOST:PORT")
    }
    let remotes: [Remote]
    do { remotes = try RemotesFile(parsing: bytes, directory: directory, home: home).remotes } catch {
      throw ValidationError("\(path), \(error)")
    }
    if let remote = remotes.first(where: { $0.name == name }) { return remote }
    let known = remotes.isEmpty ? "none" : remotes.map(\.name).joined(separator: ", ")
    throw ValidationError("\(path) has no remote '\(printable(name.utf8))'; it defines \(known)")
  }

  /// The XDG Base Directory Specification treats a relative path as unset.
  private static func absolutePath(in variable: String) -> String? {
    getenv(variable).map { String(cString: $0) }.flatMap { $0.hasPrefix("/") ? $0 : nil }
  }
}

extension Remote {
  /// `insecure` holds for the remote's own servers, not for others that a flag puts in their place.
  func allowsCleartext(to addresses: [ServerAddress]) -> Bool {
    allowsCleartext && addresses.allSatisfy(servers.contains)
  }
}

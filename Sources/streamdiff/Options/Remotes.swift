import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport
import Synchronization

/// Finds the remote or the token of a command. Only a command that names a remote reads the user's configuration file.
enum Remotes {
  private static let selection = Mutex<Remote?>(nil)

  /// The remote that a flag, a variable or a token has chosen. Like the environment, it supplies defaults to all option groups
  /// of the process, and does not change once the command has connected.
  static var selected: Remote? { selection.withLock { $0 } }

  static var variable: String? { getenv("STREAMDIFF_REMOTE").map { String(cString: $0) } }

  /// A command line may be parsed several times, but a token on standard input can be read only once.
  static func select(for options: ServerOptions) throws {
    guard selected == nil else { return }
    do {
      switch try options.settings.profile() {
      case nil: break
      case .remoteFlag, .remoteVariable:
        guard let name = options.remote ?? variable, options.remote != nil || !name.isEmpty else {
          throw ValidationError("STREAMDIFF_REMOTE is empty: name a remote, or unset it")
        }
        let remote = try named(name)
        selection.withLock { $0 = remote }
      case .tokenFile: try adopt(TokenInput.fromFile(options.tokenFile ?? ""), overridesServerVariable: true)
      case .login: try adopt(TokenInput.fromLogin(), overridesServerVariable: true)
      case .tokenVariable: try adopt(TokenInput.fromVariable())
      }
    } catch let conflict as ConnectionSettings.Conflict {
      throw ValidationError(conflict.description)
    } catch let error as TLSError {
      throw Exit.because(of: error)
    }
  }

  /// - Parameter overridesServerVariable: whether a flag has named the token, whose addresses then replace STREAMDIFF_SERVER.
  static func adopt(_ token: LoadedToken, overridesServerVariable: Bool = false) throws {
    // An unattended follower waits for a new token in a file. Any other place would never get one.
    if !token.isFile { _ = try token.validCertificate() }
    var remote = Remote(name: token.place)
    if !overridesServerVariable, let text = getenv("STREAMDIFF_SERVER") {
      remote.servers = try ServerOptions.addresses(in: String(cString: text))
    }
    try remote.use(token)
    selection.withLock { [remote] in $0 = remote }
  }

  private static var home: String? { absolutePath(in: "HOME") }
  static var directory: String? {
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
    if var remote = remotes.first(where: { $0.name == name }) {
      guard let tokenPath = remote.tokenPath else { return remote }
      do { try remote.use(LoadedToken(file: tokenPath)) } catch { throw ValidationError("\(error)") }
      return remote
    }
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

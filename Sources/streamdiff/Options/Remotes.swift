import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

/// Finds the remote or the token of a command. Only a command that names a remote reads the user's configuration file.
enum Remotes {
  static var variable: String? { getenv("STREAMDIFF_REMOTE").map { String(cString: $0) } }

  /// Reads the remote or the token that a flag or a variable names.
  static func chosen(by options: ServerOptions) throws -> Remote? {
    switch try options.profile() {
    case nil: return nil
    case .remoteFlag, .remoteVariable:
      guard let name = options.remote ?? variable, options.remote != nil || !name.isEmpty else {
        throw ValidationError("STREAMDIFF_REMOTE is empty: name a remote, or unset it")
      }
      return try named(name)
    case .tokenFile:
      return try remote(of: TokenInput.fromFile(options.tokenFile ?? ""), overridesServerVariable: true)
    case .login: return try remote(of: TokenInput.fromLogin(), overridesServerVariable: true)
    case .tokenVariable: return try remote(of: TokenInput.fromVariable())
    }
  }

  /// - Parameter overridesServerVariable: whether a flag has named the token, whose addresses then replace STREAMDIFF_SERVER.
  static func remote(of token: LoadedToken, overridesServerVariable: Bool = false) throws -> Remote {
    // An unattended follower waits for a new token in a file. Any other place would never get one.
    if !token.isFile { _ = try token.validCertificate() }
    var remote = Remote(name: token.place)
    if !overridesServerVariable, let text = getenv("STREAMDIFF_SERVER") {
      remote.servers = try ServerOptions.addresses(in: String(cString: text))
    }
    try remote.use(token)
    TokenWarnings.warnIfEnding(token)
    return remote
  }

  private static var home: String? { UserDirectory.absolutePath(in: "HOME") }
  static var directory: String? { UserDirectory.configuration.path() }
  static var path: String? { directory.map { $0 + "/config" } }

  /// The chosen remote, if it names repositories. It reads no token.
  static func ofRepositories(chosenBy options: ServerOptions) throws(ValidationError) -> Remote? {
    guard [.remoteFlag, .remoteVariable].contains(try options.profile()),
      let name = options.remote ?? variable,
      !name.isEmpty
    else { return nil }
    let remote = try defined(name)
    return remote.repository.isEmpty ? nil : remote
  }

  static func named(_ name: String) throws(ValidationError) -> Remote {
    var remote = try defined(name)
    guard remote.repository.isEmpty else {
      throw ValidationError(
        "the remote \(name) names repositories, so only publish, promote, rollback, deploy and `status NAME` take it"
      )
    }
    guard let tokenPath = remote.tokenPath else { return remote }
    do { try remote.use(LoadedToken(file: tokenPath)) } catch { throw ValidationError("\(error)") }
    if let token = remote.token { TokenWarnings.warnIfEnding(token) }
    return remote
  }

  private static func defined(_ name: String) throws(ValidationError) -> Remote {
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
}

extension Remote {
  /// `insecure` holds for the remote's own servers, not for others that a flag puts in their place.
  func allowsCleartext(to addresses: [ServerAddress]) -> Bool {
    allowsCleartext && addresses.allSatisfy(servers.contains)
  }
}

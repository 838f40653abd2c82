import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

/// Finds the token of a verb such as `publish` when no flag or variable names credentials.
///
/// The order is: a token on standard input, a saved token, none for a server without TLS on this machine, and a prompt.
enum DefaultToken {
  /// Many callers leave a pipe open without ever writing to it, so it gets little time if there is another choice.
  private static let shortPipeWait = Duration.seconds(1)
  /// A second `deploy --service` is often meant to replace the saved token, so its pipe gets more time.
  private static let replacementPipeWait = Duration.seconds(10)
  /// Without another choice, the writer of a pipe has time to log in to the server.
  private static let longPipeWait = Duration.seconds(60)
  private static let localServer = ServerAddress(host: "127.0.0.1", port: ServerAddress.defaultPort)

  /// - Parameter servicePath: where `deploy --service` keeps its token. That command asks before it takes a saved one.
  ///   It never takes the user's own token unasked, because the service's user and commands can read it.
  static func find(for server: ServerOptions, servicePath: String?) async throws -> LoadedToken? {
    var settings = server.settings
    let hasAddress = exchange(&settings.hasAddress, with: false)
    guard settings.isEmpty else { return nil }
    let isService = servicePath != nil
    let login = hasAddress ? nil : TokenInput.loginPath.flatMap { PathText.exists($0) ? $0 : nil }
    let saved = isService ? servicePath.flatMap { PathText.exists($0) ? $0 : nil } : login
    let hasChoice = saved != nil || login != nil
    var token = try piped(
      within: isService && hasChoice ? replacementPipeWait : shortPipeWait, orElse: saved)
    if token == nil, let saved {
      if isService, TokenInput.canPrompt { token = try TokenInput.fromPrompt(orElse: saved) }
      token = try token ?? LoadedToken(file: saved)
    }
    if token == nil, login != nil, !TokenInput.canPrompt {
      throw ClientFailure(
        .refused,
        "the service would have all rights of your saved token: give it one from `streamdiff invite NAME` on standard "
          + "input, or add --login")
    }
    if token == nil, !hasAddress { token = try await askUnlessServerIsLocal() }
    return token
  }

  private static func piped(within timeout: Duration, orElse saved: String?) throws -> LoadedToken? {
    guard isatty(STDIN_FILENO) == 0 else { return nil }
    guard StandardInput.isReadable(within: timeout) else {
      if let saved {
        Output.complain("using \(saved); `--token-file -` would wait for a token on standard input")
      }
      return nil
    }
    return AccessToken.begins(StandardInput.peek()) ? try TokenInput.fromStandardInput() : nil
  }

  private static func askUnlessServerIsLocal() async throws -> LoadedToken? {
    let probe = try AccessProbe(nil)
    let deadline = ContinuousClock.now + longPipeWait
    var hasExplained = false
    while .now < deadline {
      if case .allowed = await probe.ask(localServer) { return nil }
      if TokenInput.canPrompt { return try TokenInput.fromPrompt(orElse: "\(localServer)") }
      guard isatty(STDIN_FILENO) == 0 else { return nil }
      if StandardInput.isReadable(within: shortPipeWait) {
        let start = StandardInput.peek()
        return AccessToken.begins(start) || AccessToken.appears(in: start)
          ? try TokenInput.fromStandardInput() : nil
      }
      if !exchange(&hasExplained, with: true) {
        Output.complain("waiting for a token on standard input, or for a server at \(localServer)")
      }
    }
    return nil
  }
}

extension LoadedToken {
  /// Asks the servers whether they accept the token. It only warns if none can be reached, as while an image is being built.
  /// - Parameter keyspace: the keyspace to deploy. The token must be allowed to read it, and should not be able to write.
  /// - Returns: whether a server has answered.
  @discardableResult
  func confirm(at servers: [ServerAddress], for keyspace: KeyspaceName? = nil) async throws -> Bool {
    let name = try validCertificate().name
    TokenWarnings.warnIfEnding(self)
    let probe = try AccessProbe(files)
    var failures: [ClientFailure] = []
    for server in servers {
      switch await probe.ask(server, about: keyspace) {
      case .allowed:
        if let keyspace, await probe.mayWrite(at: server) {
          TokenWarnings.warn(ofWriter: name, deploying: keyspace)
        }
        return true
      case .denied(let failure), .failed(let failure): failures.append(failure)
      }
    }
    if let refusal = failures.first(where: { $0.kind == .refused }) {
      throw ClientFailure(.refused, "\(refusal.detail); nothing was saved")
    }
    Output.complain(
      "warning: \(failures.map(\.detail).joined(separator: "; ")); check that the server runs, and that its firewall admits the port"
    )
    return false
  }
}

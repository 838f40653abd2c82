import ArgumentParser
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

/// The servers and credentials of a mirror's source and target.
struct MirrorEnds: ParsableArguments {
  @Option(help: ArgumentHelp("Servers of the source group.", valueName: "host:port,…")) var from: String?
  @Option(help: ArgumentHelp("Servers of the target group.", valueName: "host:port,…")) var to: String?
  @Option(help: ArgumentHelp("Take the source's servers and TLS files from a remote.", valueName: "name"))
  var fromRemote: String?
  @Option(help: ArgumentHelp("Take the target's servers and TLS files from a remote.", valueName: "name"))
  var toRemote: String?
  @Option(
    help: ArgumentHelp("The token for the source, or - for standard input.", valueName: "file"),
    completion: .file())
  var fromTokenFile: String?
  @Option(
    name: [.long, .customLong("token-file")],
    help: ArgumentHelp("The token for the target, or - for standard input.", valueName: "file"),
    completion: .file())
  var toTokenFile: String?
  @Flag(help: "For the target, use the token that `streamdiff login` has saved.") var login: Bool = false
  @Flag(help: "Allow unencrypted connections to other machines.") var insecure: Bool = false
  @OptionGroup(title: "TLS for both groups") var security: TLSOptions
  @OptionGroup(title: "TLS for one group") var sides: SideOptions

  struct SideOptions: ParsableArguments {
    @Option(help: ArgumentHelp("--tls-cert for the source.", valueName: "file")) var fromTlsCert: String?
    @Option(help: ArgumentHelp("--tls-key for the source.", valueName: "file")) var fromTlsKey: String?
    @Option(help: ArgumentHelp("--tls-ca for the source.", valueName: "file")) var fromTlsCa: String?
    @Option(help: ArgumentHelp("--tls for the source.", valueName: "mode")) var fromTls: String?
    @Option(help: ArgumentHelp("--tls-cert for the target.", valueName: "file")) var toTlsCert: String?
    @Option(help: ArgumentHelp("--tls-key for the target.", valueName: "file")) var toTlsKey: String?
    @Option(help: ArgumentHelp("--tls-ca for the target.", valueName: "file")) var toTlsCa: String?
    @Option(help: ArgumentHelp("--tls for the target.", valueName: "mode")) var toTls: String?
  }

  enum Side { case from, to }

  private struct Endpoint {
    let servers: [ServerAddress]
    let files: TLSFiles?
    let allowsCleartext: Bool
  }

  /// Reads no token of a flag, because that may be a pipe.
  /// - Returns: the remotes that the flags name.
  func check(needsSource: Bool, hasName: Bool) throws -> [Remote] {
    guard hasName || (to ?? toRemote) != nil || hasToken(.to) else {
      throw ValidationError("name the target with --to, --to-remote, --to-token-file or --login")
    }
    guard !needsSource || (from ?? fromRemote) != nil || hasToken(.from) else {
      throw ValidationError("name the source with --from, --from-remote or --from-token-file")
    }
    guard [toRemote != nil, toTokenFile != nil, login].count(where: \.self) <= 1,
      fromRemote == nil || fromTokenFile == nil
    else {
      throw ValidationError(
        "a remote, a token file and --login each name a server: use only one for each side")
    }
    guard fromTokenFile != "-" || toTokenFile != "-" else {
      throw ValidationError("only one token can come from standard input: put the other in a file")
    }
    for side in needsSource ? [Side.from, .to] : [.to] {
      guard !hasToken(side) || !ownTLS(side).overridesToken else {
        throw ValidationError("a token has its own certificate and CA: omit the --\(side)-tls flags")
      }
      if !hasToken(side) { _ = try endpoint(side, of: namedRemote(side), takesSharedTLS: true) }
    }
    return try [Side.from, .to].compactMap(namedRemote)
  }

  /// - Parameter hasName: whether STREAMDIFF_TOKEN, and then the saved token, serve a target without credentials.
  func client(_ side: Side, hasName: Bool) throws -> StreamDiffClient {
    let token = try token(for: side, hasName: hasName)
    let remote =
      try token.map { try Remotes.remote(of: $0, overridesServerVariable: true) } ?? namedRemote(side)
    let endpoint = try endpoint(side, of: remote, takesSharedTLS: token == nil)
    guard !endpoint.servers.isEmpty else {
      throw ValidationError(
        "name the target with --to, --to-remote or --to-token-file, or run `streamdiff login`")
    }
    let usesFallbacks = (side == .from ? from : to) == nil && endpoint.files?.token != nil
    let dialer = try Dialer(allowsCleartext: endpoint.allowsCleartext, files: endpoint.files)
    dialer.memory?.prepare(for: endpoint.servers, token: endpoint.files?.token)
    return try StreamDiffClient(
      endpoint.servers, addressBook: usesFallbacks ? remote?.loadAddressBook() : nil,
      dialer: dialer, readsLocally: false
    ) { _ in }
  }

  private func hasToken(_ side: Side) -> Bool {
    side == .from ? fromTokenFile != nil : toTokenFile != nil || login
  }

  private func namedRemote(_ side: Side) throws -> Remote? {
    try (side == .from ? fromRemote : toRemote).map(Remotes.named)
  }

  private func token(for side: Side, hasName: Bool) throws -> LoadedToken? {
    if let path = side == .from ? fromTokenFile : toTokenFile { return try TokenInput.fromFile(path) }
    guard side == .to else { return nil }
    if login { return try TokenInput.fromLogin() }
    let remote = try namedRemote(.to)
    let given = try endpoint(.to, of: remote, takesSharedTLS: true)
    guard given.files == nil, (sides.toTls ?? security.tls ?? remote?.tls) != "off" else { return nil }
    guard hasName, remote == nil else {
      // The variable may hold a token for another group.
      guard let token = try? TokenInput.fromVariable(), let listed = try? token.addresses() else {
        return nil
      }
      return given.servers.contains(where: listed.contains) ? token : nil
    }
    if TokenInput.variable != nil { return try TokenInput.fromVariable() }
    return to == nil && TokenInput.hasLogin ? try TokenInput.fromLogin() : nil
  }

  private func ownTLS(_ side: Side) -> TLSOptions {
    var tls = security
    (tls.tlsCert, tls.tlsKey, tls.tlsCa, tls.tls) =
      side == .from
      ? (sides.fromTlsCert, sides.fromTlsKey, sides.fromTlsCa, sides.fromTls)
      : (sides.toTlsCert, sides.toTlsKey, sides.toTlsCa, sides.toTls)
    return tls
  }

  private func endpoint(_ side: Side, of remote: Remote?, takesSharedTLS: Bool) throws -> Endpoint {
    var tls = ownTLS(side)
    if takesSharedTLS {
      tls.tlsCert = tls.tlsCert ?? security.tlsCert
      tls.tlsKey = tls.tlsKey ?? security.tlsKey
      tls.tlsCa = tls.tlsCa ?? security.tlsCa
      tls.tls = tls.tls ?? security.tls
    }
    do throws(ValidationError) {
      let servers = try (side == .from ? from : to).map(ServerOptions.addresses) ?? remote?.servers ?? []
      return Endpoint(
        servers: servers, files: try tls.files(remote: remote),
        allowsCleartext: insecure || remote?.allowsCleartext(to: servers) == true)
    } catch {
      throw ValidationError("--\(side): \(error.message)")
    }
  }
}

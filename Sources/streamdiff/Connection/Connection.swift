import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport
import Synchronization

/// The servers and credentials of a command, resolved from its flags, the variables, and a remote or a token.
///
/// A command makes only one, because a token in a pipe can be read only once.
struct Connection: Sendable {
  let options: ServerOptions
  /// The setting that has chosen `remote`; `nil` if there is no remote, or if a verb has found its token by itself.
  let profile: ConnectionSettings.Profile?
  let remote: Remote?
  private(set) var addresses: [ServerAddress]
  /// Whether `addresses` come from a token. Only then does a client learn others, and fall back to them.
  private(set) var usesFallbacks = false
  /// `nil` for cleartext.
  let files: TLSFiles?
  let zone: ZoneName?
  /// Whether the command has looked for a token that no setting names.
  private(set) var isForVerb = false
  /// What a verb uses in place of servers.
  private(set) var repository: ChannelRepository?
  /// The command's keyspace, for its messages; `nil` if it takes none.
  var keyspace: KeyspaceOptions?
  /// The path that the command publishes, for its messages.
  var source: String?
  /// Whether the command only describes the one server that its user names, which may then belong to a superseded group.
  var inspectsServer: Bool = false

  /// - Throws: a `ValidationError`, or the `ExitCode` of a failure that it has reported.
  init(_ options: ServerOptions) throws {
    do { try self.init(options, remote: Remotes.chosen(by: options)) } catch let error as TLSError {
      throw Exit.because(of: error)
    }
  }

  /// Resolves the options of a verb. `--repo` takes precedence over the variables.
  /// - Throws: a `ValidationError`, or the `ExitCode` of a failure that it has reported.
  init(_ options: ServerOptions, or settings: RepositorySettings) throws {
    let ignoresRemote = settings.address != nil && options.remote == nil
    let remote = ignoresRemote ? nil : try Remotes.ofRepositories(chosenBy: options)
    guard let repository = try ChannelRepository(settings, remote: remote) else {
      try self.init(options)
      return
    }
    let forServers: [(flag: String, isGiven: Bool)] = [
      ("--server", options.server != nil), ("--remote", options.remote != nil && remote == nil),
      ("--token-file", options.tokenFile != nil), ("--login", options.login), ("--zone", options.zone != nil),
      ("--insecure", options.insecure), ("a TLS flag", options.security.overridesToken),
    ]
    if let flag = forServers.first(where: \.isGiven)?.flag {
      throw ValidationError("\(flag) is for a server, and has no effect with a repository: leave it out")
    }
    try self.init(options, repository, remote: remote)
  }

  private init(_ options: ServerOptions, _ repository: ChannelRepository, remote: Remote?) throws {
    self.options = options
    self.repository = repository
    self.remote = remote
    profile = remote == nil ? nil : try options.profile()
    addresses = []
    files = nil
    zone = nil
  }

  private init(_ options: ServerOptions, remote: Remote?) throws {
    self.options = options
    self.remote = remote
    profile = try options.profile()
    files = try options.security.files(remote: remote)
    if options.server == nil, let remote {
      addresses = remote.servers
      usesFallbacks = remote.hasServersOfToken && files?.token != nil
    } else {
      let text = options.server ?? Self.variable("STREAMDIFF_SERVER") ?? "127.0.0.1"
      addresses = try ServerOptions.addresses(in: text)
    }
    zone = try options.zone ?? remote?.zone ?? Self.zoneFromVariable()
  }

  /// Resolves the options, and looks for a token if they name no credentials.
  /// - Throws: a `ValidationError`, or the `ExitCode` of a failure that it has reported.
  static func forVerb(_ options: ServerOptions, or repository: RepositorySettings = RepositorySettings())
    async throws -> Connection
  {
    try await Connection(options, or: repository).withDefaultToken()
  }

  /// - Parameter servicePath: where `deploy --service` keeps its token.
  func withDefaultToken(servicePath: String? = nil) async throws -> Connection {
    var connection = self
    do {
      if repository == nil, let token = try await DefaultToken.find(for: options, servicePath: servicePath) {
        connection = try Connection(options, remote: Remotes.remote(of: token))
      }
    } catch  where !(error is ValidationError) {
      throw Exit.because(of: error)
    }
    connection.isForVerb = true
    return connection
  }

  var json: Bool { options.json }
  var token: LoadedToken? { remote?.token }
  var isEncrypted: Bool { files != nil }
  var allowsCleartext: Bool { options.insecure || remote?.allowsCleartext(to: addresses) == true }

  /// The keys and CA files of TLS and tracing, whether or not this command needs them.
  var secrets: [PullInput] {
    let tracing = try? TracingSettings(environment: { Self.variable($0) })
    let keys: [PullInput?] = [
      PullInput("the TLS key", files?.key, isSecret: true),
      PullInput("the TLS key for tracing", tracing?.keyFile, isSecret: true),
    ]
    let setups: [String] = SetupOption.defaultDirectories.map { $0 + "/ca.crt" }.filter(PathText.exists)
    let authorities: [String?] = [files?.caPath, tracing?.caFile] + setups
    return keys.compactMap(\.self) + authorities.compactMap { PullInput("the TLS CA", $0, isAuthority: true) }
  }

  /// The same credentials for other servers.
  func redirected(to addresses: [ServerAddress]) -> Connection {
    var connection = self
    connection.addresses = addresses
    connection.usesFallbacks = false
    return connection
  }

  /// Splits the connection: each result names one server.
  func forEachServer() -> [(address: String, connection: Connection)] {
    addresses.map { ($0.description, redirected(to: [$0])) }
  }

  /// Runs `body` with a client, and closes it.
  func withClient<Value>(_ body: (StreamDiffClient) async throws -> Value) async throws -> Value {
    try await connect().closing { try await body($0) }
  }

  /// Connects to the first server that can be reached. A person at a terminal is told why a command waits.
  /// - Throws: `.refused` for an address beyond this machine without TLS or `--insecure`.
  func connect(_ consistency: Consistency = .linearizable) async throws(ClientFailure) -> StreamDiffClient {
    try await client(consistency).opened()
  }

  /// Makes a client that has not connected yet.
  func client(_ consistency: Consistency = .linearizable) throws(ClientFailure) -> StreamDiffClient {
    let isTold = !json && Output.isTerminal
    let last = Mutex("")
    var dialer = try Dialer(allowsCleartext: allowsCleartext, files: files)
    if inspectsServer, addresses.count == 1, !usesFallbacks { dialer.memory = nil }
    dialer.memory?.prepare(for: addresses, token: files?.token)
    return try StreamDiffClient(
      addresses, addressBook: usesFallbacks ? remote?.loadAddressBook() : nil,
      dialer: dialer,
      readsLocally: consistency == .local,
      zone: zone
    ) { notice in
      switch notice {
      case .retrying(let failure):
        let isNews = last.withLock { last in
          defer { last = failure.detail }
          return last != failure.detail
        }
        if isTold, isNews { Output.complain("\(failure.detail); trying again") }
      case .cut(let size):
        Output.complain(
          """
          the connection breaks every time after \(readable(bytes: size)): a proxy may limit the size of requests; \
          remove that limit (nginx: client_max_body_size 0)
          """)
      }
    }
  }

  private static func zoneFromVariable() throws -> ZoneName? {
    guard let text = variable("STREAMDIFF_ZONE"), !text.isEmpty else { return nil }
    guard let zone = ZoneName(text) else {
      throw ValidationError("STREAMDIFF_ZONE: a zone's name is \(ZoneName.rule)")
    }
    return zone
  }

  private static func variable(_ name: String) -> String? { getenv(name).map { String(cString: $0) } }
}

extension GroupMemory {
  /// Prints warnings, and saves nothing from servers that the user has named and the token's group has not.
  func prepare(for servers: [ServerAddress], token: LoadedToken?) {
    warn { Output.complain("warning: \($0)") }
    guard let token else { return }
    let others = Set(servers).subtracting((try? token.addresses()) ?? [])
    guard !others.isEmpty, !others.isSubset(of: AddressBook(for: token) { _ in }.fallbacks) else { return }
    stopSaving()
  }
}

extension Remote {
  /// - Returns: `nil` unless the servers are those of a token.
  func loadAddressBook() -> AddressBook? {
    guard let token, hasServersOfToken else { return nil }
    return AddressBook(for: token) { Output.complain("warning: \($0)") }
  }
}

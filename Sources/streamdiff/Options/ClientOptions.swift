import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport
import Synchronization

/// Options of every client command: which servers, and how results are printed.
struct ServerOptions: ParsableArguments {
  @Option(
    name: .long,
    help: ArgumentHelp(
      """
      Addresses of servers, such as the replicas of a group, tried in order: the next one is used when one does not \
      respond. The leader is found through any replica. Also STREAMDIFF_SERVER.
      """,
      valueName: "host:port[,host:port…]"))
  var server: String?

  @Option(
    help: ArgumentHelp(
      "The zone whose healthy members reads and pulls prefer (also STREAMDIFF_ZONE), or the zone to drain or undrain.",
      valueName: "name"), transform: ZoneName.parse)
  var zone: ZoneName?

  @Flag(name: .long, help: "Allow unencrypted connections to other machines.")
  var insecure = false

  @Flag(name: .long, help: "Print the result as one JSON object.")
  var json = false

  @OptionGroup(title: "TLS") var security: TLSOptions

  func validate() throws {
    _ = try addresses()
    _ = try ownZone()
  }

  private func ownZone() throws(ValidationError) -> ZoneName? {
    guard zone == nil, let text = getenv("STREAMDIFF_ZONE").map({ String(cString: $0) }), !text.isEmpty else {
      return zone
    }
    guard let zone = ZoneName(text) else {
      throw ValidationError("STREAMDIFF_ZONE: a zone's name is \(ZoneName.rule)")
    }
    return zone
  }

  /// Connects to the first server that can be reached. A person at a terminal is told why a command waits.
  /// - Throws: `.refused` for an address beyond this machine without TLS or `--insecure`.
  func connect(_ consistency: Consistency = .linearizable) async throws(ClientFailure) -> StreamDiffClient {
    try await client(consistency).opened()
  }

  var observer: TerminalObserver { TerminalObserver(showsProgress: !json) }

  /// Makes a client that has not connected yet.
  func client(_ consistency: Consistency = .linearizable) throws(ClientFailure) -> StreamDiffClient {
    let addresses: [ServerAddress]
    let files: TLSFiles?
    let zone: ZoneName?
    do {
      addresses = try self.addresses()
      files = try security.files()
      zone = try ownZone()
    } catch {
      throw ClientFailure(.failed, "\(error)")
    }
    let isTold = !json && Output.isTerminal
    let last = Mutex("")
    return try StreamDiffClient(
      addresses, dialer: Dialer(allowsCleartext: insecure, files: files), readsLocally: consistency == .local,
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

  /// Splits the options: each result names one server.
  func forEachServer() throws(ValidationError) -> [(address: String, options: Self)] {
    try addresses().map { address in
      var options = self
      options.server = address.description
      return (address.description, options)
    }
  }

  /// Runs `body` with a client, and closes it.
  func withClient<Value>(_ body: (StreamDiffClient) async throws -> Value) async throws -> Value {
    try await connect().closing { try await body($0) }
  }

  private func addresses() throws(ValidationError) -> [ServerAddress] {
    let text = server ?? getenv("STREAMDIFF_SERVER").map { String(cString: $0) } ?? "127.0.0.1"
    return try Self.addresses(in: text)
  }

  static func addresses(in text: String) throws(ValidationError) -> [ServerAddress] {
    var addresses: [ServerAddress] = []
    for part in text.split(separator: ",", omittingEmptySubsequences: false) {
      guard let address = ServerAddress(part), address.port > 0 else {
        throw ValidationError(ServerAddress.fault(of: part))
      }
      addresses.append(address)
    }
    return addresses
  }
}

/// What a read has to see.
enum Consistency: String, ExpressibleByArgument, CaseIterable {
  /// Everything that was acknowledged before it began.
  case linearizable
  /// What the replica that is asked has, which may be older.
  case local
}

/// The option `--consistency`.
struct ConsistencyOptions: ParsableArguments {
  @Option(
    help: """
      linearizable: the read sees all that was acknowledged. local: the replica that is asked reads, and may \
      be behind.
      """)
  var consistency = Consistency.linearizable
}

/// The option `--keyspace`.
struct KeyspaceOptions: ParsableArguments {
  @Option(name: .long, help: "The keyspace: 1 to 128 of A-Z a-z 0-9 . _ -")
  var keyspace = "default"

  func validate() throws {
    guard !keyspace.isEmpty, KeyspaceName(keyspace) != nil else {
      throw ValidationError("'\(keyspace)' is not a keyspace name: 1 to 128 of A-Z a-z 0-9 . _ -")
    }
  }

  var name: KeyspaceName { KeyspaceName(keyspace) ?? .default }
}

/// Converts a key or prefix from the command line to bytes.
/// - Throws: `.refused` when it is longer than any key may be.
func keyBytes(_ text: String) throws(ClientFailure) -> [UInt8] {
  let bytes = Array(text.utf8)
  guard bytes.count <= Limits.keyBytes else {
    throw ClientFailure(.refused, "a key of \(bytes.count) bytes: the limit is \(Limits.keyBytes)")
  }
  return bytes
}

import NIOCore
public import StreamDiffCore
public import StreamDiffTransport
package import StreamDiffWire
import Synchronization

/// Calls a server, or the next one of a list where that does not respond, or the leader that a replica names. Every method
/// throws `ClientFailure`.
///
/// Many tasks can share one client. Like the commands, it refuses a group whose forced successor it has used, and saves
/// that knowledge in the user's state directory. In a directory keyspace, `get` and `scan` return internal records, not
/// files.
public final class StreamDiffClient: Sendable {
  /// Time for a response to a read; then it is made elsewhere, or fails.
  package static let readTimeout = Duration.seconds(30)
  /// Time for a response with roots: trees of large keyspaces are brought up to date first.
  static let rootsTimeout = Duration.seconds(120)

  package let connection: FailoverConnection
  package let reads: ReadRouter
  package let tls: TLSCredentials?
  package let pool: ReadPool
  let writes = WriteSessions()
  /// Whether `get` and `scan` read the state of the replica that is asked, which may lag behind its leader.
  package let readsLocally: Bool
  /// The keyspaces in which reads have found versions.
  let versionedKeyspaces: Mutex<Set<KeyspaceName>> = Mutex([])
  private let ownsPool: Bool

  /// Makes a client that has not connected yet.
  package init(
    _ servers: [ServerAddress], addressBook: AddressBook? = nil, dialer: Dialer, isPatient: Bool = true,
    readsLocally: Bool,
    zone: ZoneName? = nil,
    notify: @escaping @Sendable (ClientNotice) -> Void
  ) throws(ClientFailure) {
    guard !servers.isEmpty else {
      throw ClientFailure(.refused, "the list of servers is empty: name at least one")
    }
    dialer.memory?.recall(servers)
    connection = try FailoverConnection(
      servers, addressBook: addressBook, dialer: dialer, isPatient: isPatient, notify: notify)
    reads =
      zone == nil || readsLocally ? ReadRouter(connection) : ReadRouter(try connection.sibling(), zone: zone)
    pool = ReadPool(threads: 2, queued: 64)
    ownsPool = true
    tls = dialer.tls
    self.readsLocally = readsLocally
  }

  /// Makes a client for reads only, which therefore needs one connection even with a zone.
  package init(over connection: FailoverConnection, zone: ZoneName? = nil, readsLocally: Bool = false) {
    self.connection = connection
    reads = ReadRouter(connection, zone: readsLocally ? nil : zone)
    tls = connection.dialer.tls
    pool = ReadPool(threads: 2, queued: 64)
    ownsPool = true
    self.readsLocally = readsLocally
  }

  /// Makes a client that reads with the connection and the threads of `owner`, which closes them.
  init(_ scope: ReadScope, of owner: StreamDiffClient, readsLocally: Bool = false) {
    reads = ReadRouter(scope, of: owner.reads)
    connection = reads.connection
    tls = owner.tls
    pool = owner.pool
    ownsPool = false
    self.readsLocally = readsLocally || owner.readsLocally
  }

  /// Connects to the first server that can be reached.
  ///
  /// - Parameters:
  ///   - servers: at least one, in the order to try them.
  ///   - tls: the client's certificate, key and CAs; `nil` for cleartext.
  ///   - isInsecure: whether cleartext connections to other machines are allowed.
  ///   - isPatient: whether an operation is tried again after every server has failed once.
  ///   - readsLocally: whether `get` and `scan` read the state of the replica that is asked, which may lag behind its leader.
  ///   - zone: the client's zone. Linearizable reads and pulls prefer healthy members in it.
  ///   - notify: called before waits, and with what a person should know.
  public static func connect(
    _ servers: [ServerAddress], tls: TLSFiles? = nil, isInsecure: Bool = false, isPatient: Bool = true,
    readsLocally: Bool = false, zone: ZoneName? = nil,
    notify: @escaping @Sendable (ClientNotice) -> Void = { _ in }
  ) async throws(ClientFailure) -> StreamDiffClient {
    try await StreamDiffClient(
      servers, dialer: Dialer(allowsCleartext: isInsecure, files: tls), isPatient: isPatient,
      readsLocally: readsLocally, zone: zone,
      notify: notify
    ).opened(awaitingAcceptance: true)
  }

  /// Connects, runs `body`, and closes the client, also if `body` throws.
  public nonisolated(nonsending) static func withClient<Value>(
    _ servers: [ServerAddress], tls: TLSFiles? = nil, isInsecure: Bool = false,
    _ body: nonisolated(nonsending) (StreamDiffClient) async throws -> Value
  ) async throws -> Value {
    try await connect(servers, tls: tls, isInsecure: isInsecure).closing(addsHint: false, after: body)
  }

  /// Connects unless a connection is open, trying each server once. If the server refuses this client's certificate, the
  /// first call reports that.
  package func open() async throws(ClientFailure) { try await open { _ in } }

  /// Like `open`, and also waits until the server has accepted this client's certificate.
  package func checkAccess() async throws(ClientFailure) {
    try await open { try await $0.waitForAcceptance() }
  }

  private func open(_ check: (RPCClient) async throws -> Void) async throws(ClientFailure) {
    do { try await reads.connection.run(isPatient: false, check) } catch {
      var failure = ClientFailure(error)
      if connection.servers.count == 1 {
        failure.unreachedServer = connection.servers[0]
      }
      throw failure
    }
  }

  /// Connects a new client, and closes it if that fails.
  package func opened(awaitingAcceptance: Bool = false) async throws(ClientFailure) -> StreamDiffClient {
    do { if awaitingAcceptance { try await checkAccess() } else { try await open() } } catch {
      await close()
      throw error
    }
    return self
  }

  /// - Parameter addsHint: whether the error for a missing keyspace lists the others. The library's errors keep their text.
  package nonisolated(nonsending) func closing<Value>(
    addsHint: Bool = true, after body: nonisolated(nonsending) (StreamDiffClient) async throws -> Value
  ) async throws -> Value {
    do {
      let value = try await body(self)
      await close()
      return value
    } catch {
      let explained = addsHint ? await addingKeyspaceHint(to: error) : error
      await close()
      throw explained
    }
  }

  private var connections: [FailoverConnection] {
    reads.connection === connection ? [connection] : [connection, reads.connection]
  }

  /// Socket bytes of all connections so far.
  public var bytesSent: UInt64 { connections.reduce(0) { $0 + $1.bytesSent } }
  public var bytesReceived: UInt64 { connections.reduce(0) { $0 + $1.bytesReceived } }

  public func close() async {
    for connection in connections { await connection.close() }
    if ownsPool { await FileThreads.run { self.pool.stop() } }
  }

  // MARK: Single keys

  public struct Entry: Sendable {
    /// `nil`: the key is absent.
    public let value: [UInt8]?
    /// `nil`: there is no such keyspace.
    public let kind: KeyspaceKind?
    /// The applied index it was read at.
    public let index: LogIndex
    /// The version that was read; `nil` if the keyspace is not versioned.
    public let version: UInt64?
    /// When the key expires; `nil` if it does not. A key stays readable from then until the group has deleted it.
    public let deadline: KeyDeadline?
  }

  /// Reads a key. Like every read, it shows the channel `stable` of a keyspace that has it.
  public func get(_ key: [UInt8], in keyspace: KeyspaceName = .default) async throws(ClientFailure) -> Entry {
    try await readDefault(of: keyspace) { try await $0.fetch(key, in: keyspace) }
  }

  /// Reads a key in the version that this client is pinned to, or else in the newest.
  func fetch(_ key: [UInt8], in keyspace: KeyspaceName) async throws(ClientFailure) -> Entry {
    let request = GetRequest(keyspace: keyspace.description, key: key, isLocal: readsLocally)
    let response: GetResponse = try await call("KeyValue/Get", request, over: reads.routed())
    try checkSnapshot(of: response.index)
    try await connection.checkVersion(response.version)
    return Entry(
      value: response.value, kind: response.kind, index: response.index, version: response.version,
      deadline: response.deadline)
  }

  /// A page of a scan: entries in key order.
  public struct Page: Sendable {
    public let entries: [(key: [UInt8], value: [UInt8])]
    public let kind: KeyspaceKind?
    /// The applied index of the view, or one at which the channel has named this version; the same on every page.
    public let index: LogIndex
    /// Pass it to `watch` with `index`. It is `nil` if the server does not report it.
    public let history: HistoryID?
    /// The version that was read; `nil` if the keyspace is not versioned.
    public let version: UInt64?
    /// The deadlines of those entries that have one, by key.
    public let deadlines: [[UInt8]: KeyDeadline]
  }

  /// Reads all entries with `prefix`, and hands them to `visit` page by page.
  ///
  /// If the member fails meanwhile, another one sends the rest, provided that the keyspace has not changed.
  public nonisolated(nonsending) func scan(
    prefix: [UInt8], keysOnly: Bool = false, in keyspace: KeyspaceName = .default,
    _ visit: (Page) throws -> Void
  ) async throws(ClientFailure) {
    try await readDefault(of: keyspace) { reader in
      try await reader.scan(prefix: prefix, keysOnly: keysOnly, limit: nil, in: keyspace) { page in
        try visit(page)
        return true
      }
    }
  }

  /// Scans until `visit` returns `false`.
  /// - Parameter limit: the entries after which a member stops. One that continues an interrupted scan counts anew.
  package nonisolated(nonsending) func scan(
    prefix: [UInt8], keysOnly: Bool, limit: Int?, in keyspace: KeyspaceName,
    while visit: (Page) throws -> Bool
  ) async throws(ClientFailure) {
    struct Enough: Error {}
    var request = ScanRequest(
      keyspace: keyspace.description, prefix: prefix, limit: UInt64(limit ?? 0), keysOnly: keysOnly,
      isLocal: readsLocally)
    request.wantsRoot = !readsLocally
    var reader = ScanReader(request, over: await reads.routed())
    do {
      try await reader.run { response in
        try checkSnapshot(of: response.index)
        let entries = response.entries.map { (key: $0.key, value: $0.value) }
        var deadlines: [[UInt8]: KeyDeadline] = [:]
        for entry in response.entries where entry.deadline != nil { deadlines[entry.key] = entry.deadline }
        let page = Page(
          entries: entries, kind: response.kind, index: connection.version?.namedAt ?? response.index,
          history: response.history,
          version: response.version, deadlines: deadlines)
        guard try visit(page) else { throw Enough() }
      }
    } catch is Enough {
      return
    } catch {
      throw ClientFailure(error)
    }
  }

  // MARK: Sessions

  /// Makes the server's keyspace equal to `source`. A session that breaks goes on over another connection: what was
  /// acknowledged stays applied, and only the rest is sent.
  package func push(_ source: some SyncSource, options: SenderOptions) async throws(ClientFailure)
    -> SyncReport
  {
    try await session(options.common) { client in try await client.push(source, options: options) }
  }

  package func run(_ comparison: ComparisonSession) async throws(ClientFailure) -> SyncOutcome {
    try await session(comparison.options.common, isRead: true) { client in try await client.run(comparison) }
  }

  /// Asks for the turn of a push that found another writer (`ClientFailure.Reason.busy`).
  /// - Returns: whether it may begin now. Takes a second at most.
  package func awaitTurn(_ options: SenderOptions) async throws(ClientFailure) -> Bool {
    try await session(options.common) { client in try await client.awaitTurn(options) }
  }

  /// See `SyncClient.ask`.
  package func ask(_ question: [UInt8], about keyspace: KeyspaceName) async throws(ClientFailure) -> [UInt8] {
    try await session(SenderOptions(keyspace: keyspace, kind: nil).common) {
      try await $0.ask(question, about: keyspace)
    }
  }

  /// Makes `sink` equal to the server's keyspace. A session that breaks goes on over another connection.
  package func pull(into sink: some SyncSink, options: ReceiverOptions) async throws(ClientFailure)
    -> SyncReport
  {
    try await session(options.common, isRead: true) { client in
      try await client.pull(into: sink, options: options)
    }
  }

  /// Connects for a read. If several members could serve it, also chooses one, as `kind(of:)` does.
  package func prepareRead(of keyspace: KeyspaceName) async throws(ClientFailure) {
    try await open()
    if !reads.connection.isAtOnlyServer { _ = try await kind(of: keyspace) }
  }

  private func session<Value>(
    _ options: SyncOptions, isRead: Bool = false, _ run: (SyncClient) async throws -> Value
  ) async throws(ClientFailure) -> Value {
    // Memory that was needed only for a moment, such as the context of a compression level, is given back.
    let keeper = Task { await CodecPool.node.freeIdlePeriodically() }
    defer { keeper.cancel() }
    let connection = isRead ? await reads.routed() : connection
    do {
      return try await connection.run(
        progress: { options.resumeState.progress },
        classify: { ServerFailure($0) ?? (ClientFailure($0).isTransient ? .broken : nil) }
      ) { rpc in
        try await options.handshake.checkConnection?(rpc)
        var client = SyncClient(rpc, pool: pool)
        client.checkVersion = { try await connection.checkVersion($0) }
        return try await run(client)
      }
    } catch {
      throw ClientFailure(error)
    }
  }

  // MARK: The server

  /// - Parameter roots: whether to include the roots and file counts of keyspaces; the server updates its trees for that.
  public func status(roots: Bool = true) async throws(ClientFailure) -> ServerStatus {
    var request = StatusRequest(skipRoots: !roots)
    request.countsFiles = roots
    let response: StatusResponse = try await call(
      "Group/Status", request, timeout: roots ? Self.rootsTimeout : Self.readTimeout)
    return ServerStatus(response)
  }

  /// Asks a member that is up to date. Its response also decides which member serves the following reads.
  /// - Throws: `.failed` where there is no such keyspace.
  public func kind(of keyspace: KeyspaceName) async throws(ClientFailure) -> KeyspaceKind {
    if let pin = connection.version, pin.keyspace == keyspace, let kind = pin.followed?.kind { return kind }
    if let snapshot = connection.snapshot {
      if let kind = try await fetch([0], in: keyspace).kind { return kind }
      throw ClientFailure(.failed, "there is no keyspace \(keyspace) in snapshot \(snapshot.index.rawValue)")
    }
    var request = StatusRequest(skipRoots: true, fromLeader: true)
    request.isForReader = true
    let response: StatusResponse = try await call("Group/Status", request, over: reads.connection)
    if !readsLocally { reads.follow(response) }
    guard let kind = response.keyspaces.first(where: { $0.name == keyspace.description })?.kind else {
      // The status omits keyspaces that the caller may not read. A read tells the two cases apart.
      if tls != nil { _ = try await fetch([0], in: keyspace) }
      throw ClientFailure(missing: keyspace)
    }
    try await connection.guess?.awaitEarlyLog()
    return kind
  }

  /// Has all members of the group compare their whole states now.
  public func verifyGroup() async throws(ClientFailure) -> GroupComparison {
    let response: VerifyResponse = try await call("Group/Verify", VerifyRequest(), timeout: Self.rootsTimeout)
    return GroupComparison(response)
  }

  /// The group's members as their leader sees them. Where nobody leads, as a replica knows them.
  public func members() async throws(ClientFailure) -> [ServerStatus.Member] {
    do {
      let response: StatusResponse = try await call(
        "Group/Status", StatusRequest(skipRoots: true, fromLeader: true))
      return ServerStatus(response).members
    } catch {
      guard error.isTransient else { throw error }
      return try await status(roots: false).members
    }
  }

  /// Takes replicas into the group that wait at these addresses, and returns when that is committed. They do not vote.
  public func add(_ members: [PeerAddress]) async throws(ClientFailure) { try await change(.add(members)) }

  /// Lets members vote. One that does not keep up yet is a transient failure.
  public func promote(_ members: [NodeID]) async throws(ClientFailure) { try await change(.promote(members)) }

  /// Removes members for good.
  public func remove(_ members: [NodeID]) async throws(ClientFailure) { try await change(.remove(members)) }

  private func change(_ request: ChangeMembersRequest) async throws(ClientFailure) {
    _ = try await unary("Group/ChangeMembers", request, isUserInput: true)
  }

  /// Has the leader hand over to another replica, and returns when it has.
  public func transferLeadership(to node: NodeID) async throws(ClientFailure) {
    _ = try await timeTransfer(to: node)
  }

  /// - Parameter isUserInput: whether an argument that the server does not accept is the user's, and no mistake of this
  ///   program.
  package func call<Response: WireMessage>(
    _ method: String, _ request: some WireMessage, timeout: Duration = readTimeout,
    isUserInput: Bool = false, over route: FailoverConnection? = nil
  ) async throws(ClientFailure) -> Response {
    let bytes = try await unary(method, request, timeout: timeout, isUserInput: isUserInput, over: route)
    do { return try Response(decoding: bytes) } catch { throw ClientFailure(error) }
  }

  private func unary(
    _ method: String, _ request: some WireMessage, timeout: Duration = readTimeout, isUserInput: Bool,
    over route: FailoverConnection? = nil
  ) async throws(ClientFailure) -> ByteBuffer {
    do {
      return try await (route ?? connection).run { rpc in
        try await rpc.unary(Self.path(method), request.encode(), timeout: timeout)
      }
    } catch let error as RPCError where isUserInput && error.status.code == .invalidArgument {
      throw ClientFailure(.refused, printable(error.status.message.utf8))
    } catch {
      throw ClientFailure(error)
    }
  }

  package static func path(_ method: String) -> String { "/streamdiff.v1.\(method)" }
}

extension StreamDiffClient: ComparedReceiver {}

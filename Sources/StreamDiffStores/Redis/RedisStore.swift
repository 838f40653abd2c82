import StreamDiffCore
import StreamDiffFiles

/// The driver for Redis 6.2 and later and for Valkey, standalone or as a cluster.
struct RedisStore: ExternalStore {
  private static let pipelineCommands = 2048

  /// Writes a key's value again. It also runs on a full server, because a script may exceed maxmemory after its first write.
  private static let touchScript = """
    local held = redis.call('GET', KEYS[1])
    if held then
      redis.call('DEL', KEYS[1])
      redis.call('SET', KEYS[1], held)
    end
    """

  let session: RedisSession
  private let reader: RedisReader

  init(_ dialer: StoreDialer, scope: StoreScope) {
    session = RedisSession(dialer)
    reader = RedisReader(session: session, scope: scope)
  }

  private var writer: RedisWriter { RedisWriter(reader: reader) }
  var address: StoreAddress { session.address }
  var scope: StoreScope { reader.scope }
  var identity: StoreIdentity? { session.fence?.identity }
  var fenceRefusal: StoreError? { session.fence?.refusal }

  func orderedScan(of prefix: [UInt8], from cursor: StoreCursor) -> StorePage? { nil }

  func scan(from cursor: StoreCursor) async throws -> StorePage { try await reader.scan(from: cursor) }
  func read(_ keys: [[UInt8]]) async throws -> [StoreRecord] { try await reader.read(keys) }
  func clock() async throws -> StoreClock { try await session.router.clock() }
  func close() async { session.router.close() }

  // MARK: Writing

  func write(_ write: StoreWrite, receipt: StoreReceipt?) async throws -> StoreOutcome {
    try scope.check([write])
    guard let receipt else { return try await writer.commit([write])[0] }
    let hash = try await session.requireFence().receiptsKey(in: session.router.map().slot(of: write.key))
    do {
      return try await writer.commit([write], receipt: (hash, receipt.name))[0]
    } catch let error as StoreError where error.code == .unsuitable {
      // An error inside the script does not undo its first write.
      throw StoreError(.unknownOutcome, error.detail)
    }
  }

  func write(_ writes: [StoreWrite]) async throws -> [StoreOutcome] {
    try scope.check(writes)
    var outcomes: [StoreOutcome] = []
    for batch in writes.batches(count: Self.pipelineCommands) { outcomes += try await writer.commit(batch) }
    return outcomes
  }

  // MARK: Migration

  func preflight() async throws -> StoreDescription {
    try await RedisPreflight(router: session.router, scope: scope).run()
  }

  func fence(_ claim: StoreClaim, expecting identity: StoreIdentity?) async throws -> StoreIdentity {
    try await session.raise(claim, expecting: identity) { try await writeRefusal() }
  }

  func observe(_ claim: StoreClaim, raising step: StoreMarkStep?) async throws -> StoreObservation {
    try await RedisMarks(session: session, scope: scope).observe(claim, raising: step)
  }

  func holdsGuard(of claim: StoreClaim) async throws -> Bool {
    try await RedisMarks(session: session, scope: scope).holdsGuard(of: claim)
  }

  func receipts() async throws -> [StoreReceipt] {
    let fence = try session.requireFence()
    var receipts: [StoreReceipt] = []
    for slots in Array(try await session.router.map().slots).batches(count: Self.pipelineCommands) {
      let hashes = try await session.read(
        slots.map { RedisCommand("HGETALL", arguments: [fence.receiptsKey(in: $0)]) })
      receipts += try hashes.flatMap(\.pairs).map {
        try StoreReceipt(name: $0.name.bytes ?? [], key: $0.value.bytes ?? [])
      }
    }
    try await session.checkGuard()
    return receipts.sorted { $0.ordinal < $1.ordinal }
  }

  func remove(_ receipts: [StoreReceipt]) async throws {
    let fence = try session.requireFence()
    let map = try await session.router.map()
    try await session.write(
      receipts.map {
        RedisCommand("HDEL", arguments: [fence.receiptsKey(in: map.slot(of: $0.key)), $0.name])
      })
  }

  func openFeed() async throws -> any StoreFeed { try await RedisFeed(reader) }

  func prepareSwitch(within timeout: Duration) async throws {
    let fence = try session.requireFence()
    if let refusal = fence.refusal { throw refusal }
    let map = try await session.router.stableMap()
    try await session.checkGuard()
    let guards = Dictionary(fence.guardSlots.map { (map.primary(of: $0), fence.guardKey(in: $0)) }) {
      first, _ in first
    }
    _ = try await Array(guards).concurrentMap {
      try await waitForReplicas(of: $0.key, touching: $0.value, timeout)
    }
  }

  func cleanUp() async throws {
    try await remove(receipts())
    try await session.removeGuards()
  }

  /// WAIT blocks its connection, and covers the replication stream up to that connection's last write.
  private func waitForReplicas(of primary: ServerAddress, touching key: [UInt8], _ timeout: Duration)
    async throws
  {
    let info = try await session.router.connection(to: primary).call(RedisCommand("INFO", "replication"))
    guard let replicas = info.info("connected_slaves").flatMap({ Int($0) }), replicas > 0 else { return }
    let connection = try await session.router.exclusiveConnection(to: primary)
    try await connection.call(RedisCommand("EVAL", Self.touchScript, "1", arguments: [key]))
    let milliseconds = max(1, Int(timeout / .milliseconds(1)))
    let confirmed =
      try await connection.call(RedisCommand("WAIT", String(replicas), String(milliseconds))).integer ?? 0
    guard confirmed >= replicas else {
      throw StoreError(
        .unavailable, "only \(confirmed) of the \(replicas) replicas of \(primary) have all writes")
    }
  }
}

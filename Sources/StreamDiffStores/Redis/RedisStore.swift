import StreamDiffCore
import StreamDiffSync
import Synchronization

/// The driver for Redis 6.2 and later and for Valkey, standalone or as a cluster.
struct RedisStore: ExternalStore {
  private static let pipelineCommands = 2048
  private static let writeAttempts = 16

  /// Keys: the entry and, optionally, its slot's receipts. Arguments: the expectation ("*" any, "-" absent, or "=" and
  /// the value), the change ("-" or "=" and the value), and the receipt's name. Returns nil if it changed nothing.
  private static let writeScript = """
    local key, expected, change = KEYS[1], ARGV[1], ARGV[2]
    local size = redis.pcall('STRLEN', key)
    if type(size) ~= 'number' or size > \(Limits.valueBytes) or redis.call('PTTL', key) >= 0 then return false end
    if expected ~= '*' then
      local value = redis.call('GET', key)
      if expected ~= (value and '=' .. value or '-') then return false end
    end
    if KEYS[2] and redis.acl_check_cmd and not redis.acl_check_cmd('HSET', KEYS[2], '', '') then
      return redis.error_reply('NOPERM a receipt needs HSET')
    end
    if change == '-' then redis.call('DEL', key) else redis.call('SET', key, change:sub(2)) end
    if KEYS[2] then redis.call('HSET', KEYS[2], ARGV[3], key) end
    return 1
    """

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

  var address: StoreAddress { session.address }
  var scope: StoreScope { reader.scope }
  var identity: StoreIdentity? { session.fence?.identity }
  var fenceRefusal: StoreError? { session.fence?.refusal }

  func orderedScan(of prefix: [UInt8], from cursor: StoreCursor) -> StorePage? { nil }

  func scan(from cursor: StoreCursor) async throws -> StorePage { try await reader.scan(from: cursor) }
  func read(_ keys: [[UInt8]]) async throws -> [StoreRecord] { try await reader.read(keys) }
  func close() async { session.router.close() }

  // MARK: Writing

  func write(_ operation: Operation, receipt: StoreReceipt?) async throws -> StoreOutcome {
    try scope.check([operation])
    guard let receipt else { return try await commit([operation])[0] }
    let hash = try await session.requireFence().receiptsKey(in: session.router.map().slot(of: operation.key))
    do {
      return try await commit([operation], receipt: (hash, receipt.name))[0]
    } catch let error as StoreError where error.code == .unsuitable {
      // An error inside the script does not undo its first write.
      throw StoreError(.unknownOutcome, error.detail)
    }
  }

  func write(_ operations: [Operation]) async throws -> [StoreOutcome] {
    try scope.check(operations)
    var outcomes: [StoreOutcome] = []
    for batch in operations.batches(count: Self.pipelineCommands) { outcomes += try await commit(batch) }
    return outcomes
  }

  private typealias ReceiptField = (hash: [UInt8], name: [UInt8])

  /// Redis cannot compute our digests. So a key is read to check its digest, and to learn why a write was refused.
  private func commit(_ operations: [Operation], receipt: ReceiptField? = nil) async throws -> [StoreOutcome]
  {
    var outcomes = [StoreOutcome?](repeating: nil, count: operations.count)
    var open = Array(operations.indices)
    for attempt in 0..<Self.writeAttempts {
      let unknown = open.filter { if case .digest = operations[$0].expectation { true } else { attempt > 0 } }
      var values: [Int: [UInt8]] = [:]
      for (index, record) in zip(unknown, try await readInParts(unknown.map { operations[$0].key })) {
        outcomes[index] = record.refusal(of: operations[index].expectation)
        values[index] = record.value
      }
      open.removeAll { outcomes[$0] != nil }
      let commands = open.map { Self.command(operations[$0], replacing: values[$0], receipt: receipt) }
      for (index, reply) in zip(open, try await session.write(commands)) where reply != .null {
        outcomes[index] = .applied
      }
      open.removeAll { outcomes[$0] != nil }
      if open.isEmpty { return outcomes.compactMap { $0 } }
    }
    throw StoreError(.unavailable, "other clients of \(address) keep rewriting the same keys")
  }

  private func readInParts(_ keys: [[UInt8]]) async throws -> [StoreRecord] {
    guard session.replyBytes.load(ordering: .relaxed) < StorePage.targetBytes else {
      return try await read(keys)
    }
    var records: [StoreRecord] = []
    while records.count < keys.count { records += try await reader.readSome(Array(keys[records.count...])) }
    return records
  }

  private static func command(_ operation: Operation, replacing old: [UInt8]?, receipt: ReceiptField?)
    -> RedisCommand
  {
    func argument(_ value: [UInt8]?) -> [UInt8] {
      value.map { [UInt8(ascii: "=")] + $0 } ?? [UInt8(ascii: "-")]
    }
    let new: [UInt8]? = if case .put(let value) = operation.change { value } else { nil }
    if let new, operation.expectation == .absent, receipt == nil {
      return RedisCommand("SET", arguments: [operation.key, new, Array("NX".utf8)])
    }
    let expected = operation.expectation == .any ? [UInt8(ascii: "*")] : argument(old)
    guard let receipt else {
      return RedisCommand("EVAL", writeScript, "1", arguments: [operation.key, expected, argument(new)])
    }
    return RedisCommand(
      "EVAL", writeScript, "2",
      arguments: [operation.key, receipt.hash, expected, argument(new), receipt.name])
  }

  // MARK: Migration

  func preflight() async throws -> StoreDescription {
    try await RedisPreflight(router: session.router, scope: scope).run()
  }

  func fence(_ claim: StoreClaim, expecting identity: StoreIdentity?) async throws -> StoreIdentity {
    try await session.raise(claim, expecting: identity) { try await writeRefusal() }
  }

  func observe(_ claim: StoreClaim, raising step: StoreMarkStep?) async throws -> StoreObservation {
    try await RedisMarks(session: session).observe(claim, raising: step)
  }

  func holdsGuard(of claim: StoreClaim) async throws -> Bool {
    try await RedisMarks(session: session).holdsGuard(of: claim)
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

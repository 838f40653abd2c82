import StreamDiffSync

/// Follows each primary with client tracking in broadcast mode, which needs no change to the server's configuration.
struct RedisFeed: StoreFeed {
  static let channel = "__redis__:invalidate"

  private let reader: RedisReader
  private let queue: ChangeQueue
  private let map: SlotMap
  private let connections: [RedisConnection]

  init(_ reader: RedisReader) async throws {
    let queue = ChangeQueue()
    self.reader = reader
    self.queue = queue
    map = try await reader.session.router.freshMap()
    connections = try await map.primaries.concurrentMap { try await Self.subscribe(to: $0, reader, queue) }
    try await reader.session.checkGuard()
  }

  var pending: Int { queue.count }
  var lag: Duration { queue.lag }

  func wait(atMost timeout: Duration) async { await queue.wait(atMost: timeout) }

  func take(atMost limit: Int) async throws -> [StoreRecord] {
    try await queue.take(atMost: limit) { try await reader.readSome($0) }
  }

  func barrier() async throws -> Int {
    try queue.check()
    // Redis broadcasts at the end of an event loop iteration, so the first reply can overtake a change; the second cannot.
    _ = try await connections.concurrentMap { connection in
      for _ in 0..<2 { try await connection.call(RedisCommand("PING")) }
    }
    // A slot can be reassigned without its keys, which no feed reports.
    if try await reader.session.router.freshMap() != map {
      queue.fail(StoreError(.gap, "slots of \(reader.session.address) have moved"))
    }
    // Tracking does not report SWAPDB.
    try await reader.session.checkGuard()
    try queue.check()
    return queue.count
  }

  func close() async {
    queue.fail(.closed)
    for connection in connections { connection.close() }
  }

  private static func subscribe(to primary: ServerAddress, _ reader: RedisReader, _ queue: ChangeQueue)
    async throws -> RedisConnection
  {
    let scope = reader.scope
    let connection = try await reader.session.router.exclusiveConnection(to: primary) { message in
      switch message {
      case .success(.array(let keys)): queue.add(keys.compactMap(\.bytes).filter(scope.contains))
      case .success: queue.fail(StoreError(.gap, "a database of \(primary) was flushed"))
      case .failure(let error): queue.fail(StoreError(.gap, "the change feed ended: \(error)"))
      }
    }
    try reader.session.checkRunID(of: connection)
    let id = try await connection.call(RedisCommand("CLIENT", "ID")).integer ?? 0
    try await connection.call(
      RedisCommand(
        "CLIENT", "TRACKING", "ON", "REDIRECT", String(id), "BCAST", "PREFIX", arguments: [scope.prefix]))
    try await connection.call(RedisCommand("SUBSCRIBE", channel))
    return connection
  }
}

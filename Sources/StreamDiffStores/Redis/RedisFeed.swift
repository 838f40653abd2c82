import StreamDiffFiles
import Synchronization

/// Follows each primary with client tracking in broadcast mode, which needs no change to the server's configuration.
///
/// Tracking also names the changed keys of other databases. They are read from ours, and turn out unchanged.
struct RedisFeed: StoreFeed {
  static let channel = "__redis__:invalidate"

  /// Set when a primary reports a flush, which it does for every database and without saying which.
  private final class FlushNotice: Sendable {
    let isPending = Atomic(false)
  }

  private let reader: RedisReader
  private let queue: ChangeQueue
  private let map: SlotMap
  private let connections: [RedisConnection]
  private let flush: FlushNotice
  /// The replication ids of the primaries when the feed began.
  private let histories: [String?]

  init(_ reader: RedisReader) async throws {
    let queue = ChangeQueue()
    self.reader = reader
    let flush = FlushNotice()
    self.queue = queue
    self.flush = flush
    map = try await reader.session.router.freshMap()
    histories = try await Self.histories(of: map, reader)
    connections = try await map.primaries.concurrentMap {
      try await Self.subscribe(to: $0, reader, queue, flush)
    }
    try await reader.session.checkGuard()
  }

  var pending: Int { queue.count }
  var startRevision: Int64 { 0 }
  var lag: Duration { queue.lag }

  func wait(atMost timeout: Duration) async { await queue.wait(atMost: timeout) }

  func take(atMost limit: Int) async throws -> [StoreRecord] {
    let records = try await queue.take(atMost: limit) { try await reader.readSome($0) }
    try await checkFlush()
    return records
  }

  func barrier() async throws -> Int {
    try queue.check()
    // Redis broadcasts at the end of an event loop iteration, so the first reply can overtake a change; the second cannot.
    _ = try await connections.concurrentMap { connection in
      let ping = RedisCommand("PING")
      for _ in 0..<2 {
        // A server that cannot save refuses PING, but that reply has the same place in the stream.
        let reply = try await connection.send([ping])[0]
        if reply.errorCode != "MISCONF", let failure = connection.failure(reply, of: ping) { throw failure }
      }
    }
    // A slot can be reassigned without its keys, which no feed reports.
    if try await reader.session.router.freshMap() != map {
      queue.fail(StoreError(.gap, "slots of \(reader.session.address) have moved"))
    }
    try await checkFlush()
    // Tracking does not report SWAPDB.
    try await reader.session.checkGuard()
    try queue.check()
    return queue.count
  }

  func close() async {
    queue.fail(.closed)
    for connection in connections { connection.close() }
  }

  /// A flush of our database removes a guard key. A full resynchronization, which is reported like a flush, may bring the guard
  /// back, but it changes the replication id. Any other flush was of another database, and leaves no gap.
  private func checkFlush() async throws {
    guard flush.isPending.exchange(false, ordering: .acquiringAndReleasing) else { return }
    try await reader.session.checkGuard()
    guard try await Self.histories(of: map, reader) == histories else {
      throw StoreError(.gap, "a primary of \(reader.session.address) has loaded other data")
    }
  }

  private static func histories(of map: SlotMap, _ reader: RedisReader) async throws -> [String?] {
    try await map.primaries.concurrentMap {
      try await reader.session.router.connection(to: $0).call(RedisCommand("INFO", "replication"))
        .info("master_replid").map { String($0) }
    }
  }

  private static func subscribe(
    to primary: ServerAddress, _ reader: RedisReader, _ queue: ChangeQueue, _ flush: FlushNotice
  ) async throws -> RedisConnection {
    let scope = reader.scope
    let connection = try await reader.session.router.exclusiveConnection(to: primary) { message in
      switch message {
      case .success(.array(let keys)): queue.add(keys.compactMap(\.bytes).filter(scope.contains))
      case .success: flush.isPending.store(true, ordering: .releasing)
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

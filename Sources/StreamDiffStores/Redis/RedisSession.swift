import StreamDiffFiles
import Synchronization

/// A migration's hold on a Redis server or cluster.
struct RedisFence: Sendable {
  let claim: StoreClaim
  var runIDs: Set<String>
  /// The slots of the guard keys: slot 0, and several on each primary, so that a flush of any shard removes one even
  /// after some slots have moved.
  let guardSlots: [Int]
  /// Set if a guard key may still have an older epoch, because a primary refused to raise it.
  var refusal: StoreError?

  init(_ claim: StoreClaim, runIDs: Set<String>, map: SlotMap) {
    let owned = Dictionary(grouping: map.slots) { map.primary(of: $0) }.values
    self.claim = claim
    self.runIDs = runIDs
    guardSlots = Set(owned.flatMap { [$0[0], $0[$0.count / 2], $0[$0.count - 1]] }).sorted()
  }

  init?(_ claim: StoreClaim, identity: StoreIdentity, map: SlotMap) {
    let parts = identity.text.split(separator: "@").map { $0.split(separator: ",") }
    guard parts.count == 2 else { return nil }
    self.claim = claim
    runIDs = Set(parts[0].map { String($0) })
    guardSlots = parts[1].compactMap { Int($0) }
    guard guardSlots.first == 0, guardSlots.allSatisfy({ map.slots.contains($0) }) else { return nil }
  }

  var identity: StoreIdentity {
    StoreIdentity(
      runIDs.sorted().joined(separator: ",") + "@" + guardSlots.map { String($0) }.joined(separator: ","))
  }

  var guardKeys: [[UInt8]] { guardSlots.map(guardKey) }
  var markKeys: [[UInt8]] { guardSlots.map(markKey) }

  func guardKey(in slot: Int) -> [UInt8] { key("guard", slot) }
  func markKey(in slot: Int) -> [UInt8] { key("mark", slot) }
  /// A hash with the receipts for the keys of a slot: a script can only write keys of one slot.
  func receiptsKey(in slot: Int) -> [UInt8] { key("receipts", slot) }

  private func key(_ name: String, _ slot: Int) -> [UInt8] {
    StoreScope.marker + Array("\(claim.migration)/\(name)".utf8) + SlotMap.tag(for: slot)
  }
}

/// Keeps the writes of older epochs out of Redis, and notices a server that was flushed, restarted or replaced.
///
/// A write cannot test a guard key in another slot. Instead a connection sets its name, then checks the guard, and only
/// then writes; a new epoch raises the guard, then kills the connections with older names. An old connection is thus
/// either named in time to be killed, or late enough to see the new guard.
final class RedisSession: Sendable {
  /// Arguments: the epoch, and "1" to create a missing guard. Returns the guard's value.
  private static let raiseScript = """
    local held = redis.call('GET', KEYS[1])
    if held and held >= ARGV[1] or not held and ARGV[2] ~= '1' then return held end
    redis.call('DEL', KEYS[1]) -- After a first write, a script may exceed maxmemory.
    redis.call('SET', KEYS[1], ARGV[1])
    return ARGV[1]
    """

  let router: RedisRouter
  /// The size of values at which a bulk read stops. Replies count against maxmemory, so they can cause evictions.
  let replyBytes = Atomic(StorePage.targetBytes)
  /// Cleared when the server refuses TYPE.
  let mayAskTypes = Atomic(true)
  private let current = Mutex<RedisFence?>(nil)

  init(_ dialer: StoreDialer) { router = RedisRouter(dialer) }

  var address: StoreAddress { router.dialer.address }
  var fence: RedisFence? { current.withLock { $0 } }

  func requireFence() throws -> RedisFence {
    guard let fence else { throw StoreError.unfenced }
    return fence
  }

  func read(_ commands: [RedisCommand]) async throws -> [RedisReply] {
    try await router.run(commands, isWrite: false) { try self.checkRunID(of: $0) }
  }

  @discardableResult
  func write(_ commands: [RedisCommand]) async throws -> [RedisReply] {
    if let refusal = fence?.refusal { throw refusal }
    return try await router.run(commands, isWrite: true) { [self] connection in
      guard !connection.mayWrite.load(ordering: .acquiring) else { return }
      try checkRunID(of: connection)
      try await checkGuard()
      connection.mayWrite.store(true, ordering: .releasing)
    }
  }

  func checkRunID(of connection: RedisConnection) throws {
    if let fence, !fence.runIDs.contains(connection.server.runID) { throw otherPrimaries }
  }

  /// Does nothing outside a migration.
  func checkGuard() async throws {
    guard let fence else { return }
    for reply in try await read(fence.guardKeys.map { RedisCommand("GET", arguments: [$0]) }) {
      let isOlder = reply.bytes?.lexicographicallyPrecedes(fence.claim.guardValue) == true
      if isOlder, fence.refusal != nil { continue }
      try fence.claim.check(guardValue: reply.bytes, of: address)
    }
    let map = try await router.map()
    guard Set(fence.guardSlots.map(map.primary)).count == map.primaries.count else { throw otherPrimaries }
  }

  /// - Parameter writeRefusal: finds out why the server refuses all writes, if it does.
  func raise(
    _ claim: StoreClaim, expecting identity: StoreIdentity?, writeRefusal: () async throws -> String?
  ) async throws -> StoreIdentity {
    let family = "streamdiff:\(claim.migration):"
    router.reconnect(as: family + String(claim.epoch))
    let map = try await router.freshMap()
    let connections = try await map.primaries.concurrentMap { try await self.router.connection(to: $0) }
    let runIDs = Set(connections.map(\.server.runID))
    let expected = identity.map { RedisFence(claim, identity: $0, map: map) }
    for connection in connections {
      // A replica may be in the middle of a synchronization, so it is not judged by its data.
      let role = try await connection.call(RedisCommand("INFO", "replication")).info("role")
      guard role == "master" else { throw StoreError.replica("\(connection.endpoint)") }
    }
    guard var fence = expected ?? RedisFence(claim, runIDs: runIDs, map: map),
      fence.runIDs == runIDs || claim.allowsFailover
    else { throw otherPrimaries }
    fence.runIDs = runIDs
    current.withLock { $0 = fence }
    let creates = Array((identity == nil ? "1" : "0").utf8)
    let commands = fence.guardKeys.map {
      RedisCommand("EVAL", Self.raiseScript, "1", arguments: [$0, claim.guardValue, creates])
    }
    do {
      for reply in try await router.run(commands, isWrite: true, admit: { try self.checkRunID(of: $0) }) {
        try claim.check(guardValue: reply.bytes, of: address)
      }
    } catch let error as StoreError where error.code == .unavailable || error.code == .unsuitable {
      // Redis 6.2 reports a refusal inside a script as a general error.
      guard identity != nil, let reason = try? await writeRefusal() else { throw error }
      fence.refusal = StoreError(
        .full, "\(reason), so the leader can read it but cannot fence it: repair Redis")
      current.withLock { $0 = fence }
      try await checkGuard()
    }
    guard Set(fence.guardSlots.map(map.primary)).count == map.primaries.count else { throw otherPrimaries }
    _ = try await connections.concurrentMap { try await Self.kill(family, before: claim.epoch, on: $0) }
    return fence.identity
  }

  /// Ends the session. The guards are checked once for all primaries, because each primary's deletion fails later checks.
  func removeGuards() async throws {
    try await checkGuard()
    defer { router.close() }
    let fence = try requireFence()
    let commands = (fence.markKeys + fence.guardKeys).map { RedisCommand("DEL", arguments: [$0]) }
    _ = try await router.run(commands, isWrite: true) { try self.checkRunID(of: $0) }
  }

  private static func kill(_ family: String, before epoch: UInt64, on connection: RedisConnection)
    async throws
  {
    let label = "name=\(family)"
    for client in try await connection.call(RedisCommand("CLIENT", "LIST")).text.split(separator: "\n") {
      let fields = client.split(separator: " ")
      guard let name = fields.first(where: { $0.hasPrefix(label) }),
        let held = UInt64(name.dropFirst(label.count)),
        held < epoch, let id = fields.first(where: { $0.hasPrefix("id=") })
      else { continue }
      try await connection.call(RedisCommand("CLIENT", "KILL", "ID", String(id.dropFirst(3))))
    }
  }

  private var otherPrimaries: StoreError {
    var error = StoreError(
      .replaced, "a primary of \(address) was restarted, replaced, added or removed, so writes may be lost")
    error.isFailover = true
    return error
  }
}

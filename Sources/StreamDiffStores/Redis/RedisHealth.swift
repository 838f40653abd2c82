import StreamDiffCore
import StreamDiffFiles

extension StoreScope {
  /// Whether a `maxmemory-policy` can evict keys that are copied. The volatile policies evict only keys with a TTL.
  func isEvicted(under policy: String) -> Bool {
    policy.hasPrefix("allkeys") || carriesDeadlines && policy.hasPrefix("volatile")
  }
}

/// What the servers that hold a store's keys report about replication and memory.
struct RedisHealth: Sendable {
  struct Server: Sendable {
    /// A primary pings its replicas every 10 s by default, but a replica keeps a silent link for 60 s.
    private static let maximumSilenceSeconds = 25

    let address: ServerAddress
    let isReplica: Bool
    /// `nil` if the server withholds INFO.
    let info: RedisReply?

    /// Why a replica may have old data.
    var staleness: String? {
      guard isReplica, let info else { return nil }
      guard info.info("master_link_status") == "up" else { return "its link to the primary is down" }
      guard let silence = number("master_last_io_seconds_ago"), silence > Self.maximumSilenceSeconds else {
        return nil
      }
      return "its primary has been silent for \(silence) s"
    }

    /// The eviction policy; `nil` without a memory limit, or if the server refuses writes at the limit.
    var policy: String? {
      guard number("maxmemory") ?? 0 > 0, let policy = info?.info("maxmemory_policy"), policy != "noeviction"
      else { return nil }
      return printable(policy.utf8)
    }

    func evictsKeys(in scope: StoreScope) -> Bool { policy.map(scope.isEvicted) == true }

    var evictedKeys: Int? { number("evicted_keys") }

    var freeBytes: Int {
      (number("maxmemory") ?? 0) - (number("used_memory") ?? 0) + (number("mem_not_counted_for_evict") ?? 0)
    }

    /// Limited to 48 bits, so that sums cannot overflow.
    private func number(_ name: String) -> Int? {
      info?.info(name).flatMap { Int($0) }.map { min(max($0, 0), 1 << 48) }
    }
  }

  /// Each connection has a buffer of this size anyway.
  private static let minimumReplyBytes = 16 << 10

  let map: SlotMap
  let servers: [Server]

  /// HELLO needs no rights, so the role is known also where an ACL withholds INFO.
  init(_ router: RedisRouter) async throws {
    let map = try await router.map()
    self.map = map
    servers = try await map.primaries.concurrentMap { node in
      let replies = try await router.connection(to: node).send([
        RedisCommand("HELLO", "2"), RedisCommand("INFO"),
      ])
      return Server(
        address: node,
        isReplica: replies[0].pairs.contains { $0.name.text == "role" && $0.value.text != "master" },
        info: replies[1].errorCode == nil ? replies[1] : nil)
    }
  }

  /// The servers that have evicted keys since `earlier`, and how many.
  func evictions(since earlier: RedisHealth) -> [(server: Server, keys: Int)] {
    servers.compactMap { server in
      guard let now = server.evictedKeys,
        let before = earlier.servers.first(where: { $0.address == server.address })?.evictedKeys
      else { return nil }
      // CONFIG RESETSTAT and a restart reset the counter.
      let keys = now < before ? now : now - before
      return keys > 0 ? (server, keys) : nil
    }
  }

  func hasFailedOver(since earlier: RedisHealth) -> Bool {
    earlier.servers.contains { old in
      !old.isReplica && !servers.contains { $0.address == old.address && !$0.isReplica }
    }
  }

  /// The size of replies that leaves a margin on every server that evicts.
  var replyBytes: Int {
    let free = servers.filter { $0.policy != nil }.map(\.freeBytes).min() ?? .max
    return min(max(free / 8, Self.minimumReplyBytes), StorePage.targetBytes)
  }

  /// `nil` if no server evicts.
  var budget: SpaceBudget? {
    let evicting = servers.filter { $0.policy != nil }
    guard !evicting.isEmpty else { return nil }
    let shards = evicting.map {
      SpaceBudget.Shard(name: "\($0.address) (maxmemory-policy \($0.policy ?? ""))", freeBytes: $0.freeBytes)
    }
    let addresses = evicting.map(\.address)
    return SpaceBudget(shards) { [map] key in addresses.firstIndex(of: map.primary(of: map.slot(of: key))) }
  }
}

import StreamDiffCore
import StreamDiffFiles

/// Checks that every primary keeps its keys and accepts the commands of a migration.
struct RedisPreflight {
  /// Commands that managed services and ACLs often withhold, in a form that changes nothing.
  private static let probes = [
    RedisCommand("EVAL", "return 1", "0"), RedisCommand("CLIENT", "TRACKING", "OFF"),
    RedisCommand("CLIENT", "LIST", "TYPE", "master"), RedisCommand("CLIENT", "KILL", "ID", String(Int64.max)),
    RedisCommand("WAIT", "0", "1"), RedisCommand("SUBSCRIBE", RedisFeed.channel),
  ]

  let router: RedisRouter
  let scope: StoreScope

  func run() async throws -> StoreDescription {
    let map = try await router.stableMap()
    var warnings = [
      "while Redis owns the data, a failover or a restart can lose acknowledged writes, and a retry may then apply twice"
    ]
    var product = ""
    var keys = 0
    for primary in map.primaries {
      let connection = try await router.exclusiveConnection(to: primary)
      let info = try await connection.call(RedisCommand("INFO"))
      try check(info, of: primary)
      if info.info("aof_enabled") == "0" {
        warnings.append(
          "\(primary) runs without appendonly: a restart loses all writes since its last snapshot")
      }
      product = connection.server.product
      keys += try await connection.call(RedisCommand("DBSIZE")).integer ?? 0
      for probe in Self.probes { try await connection.call(probe) }
    }
    return StoreDescription(
      product: map.isCluster ? "\(product), cluster of \(map.primaries.count) shards" : product,
      estimatedKeys: keys,
      warnings: warnings,
      revocation: scope.redisRevocation(isCluster: map.isCluster))
  }

  private func check(_ info: RedisReply, of node: ServerAddress) throws {
    guard info.info("role") == "master" else {
      throw StoreError(.unsuitable, "\(node) is a replica; give the address of its primary")
    }
    if let policy = info.info("maxmemory_policy"), scope.isEvicted(under: policy) {
      throw StoreError(
        .unsuitable,
        "\(node) evicts keys (maxmemory-policy \(printable(policy.utf8)))"
          + (policy.hasPrefix("volatile") ? ", which with --ttl would count as deletions" : "")
          + "; set the policy to noeviction")
    }
  }
}

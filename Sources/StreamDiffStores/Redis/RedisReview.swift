import StreamDiffCore
import StreamDiffFiles

extension RedisConnection {
  /// The other databases that have keys, each as "db2:keys=10".
  func databases(besides database: Int) async throws -> [String] {
    try await call(RedisCommand("INFO", "keyspace")).text.split(whereSeparator: \.isNewline)
      .filter { $0.hasPrefix("db") && !$0.hasPrefix("db\(database):") }
      .map { printable($0.prefix { $0 != "," }.utf8) }
  }
}

extension RedisStore {
  /// No store has a key with this name, and no scope contains it.
  private static let probeKey = StoreScope.marker + Array("probe".utf8)

  func review() async throws -> [String] {
    let map = try await session.router.map()
    var warnings: [String] = []
    for primary in map.primaries {
      let connection = try await session.router.connection(to: primary)
      try await checkRights(on: connection, isCluster: map.isCluster)
      let databases = try await connection.databases(besides: address.database)
      if !databases.isEmpty {
        warnings.append(
          "only database \(address.database) is migrated, but \(primary) has keys in others: \(databases.joined(separator: ", "))"
        )
      }
    }
    if scope.carriesDeadlines, let problem = try await clock().skewProblem(of: address) {
      warnings.append(problem)
    }
    if let refusal = try await writeRefusal() { throw StoreError(.unsuitable, refusal) }
    if try await isFull() {
      warnings.append(
        "\(address) is full (maxmemory): it refuses puts while it owns the data, and cannot follow the group")
    }
    return warnings
  }

  /// XX makes SET skip a key that does not exist, but a full server refuses the command before that.
  func isFull() async throws -> Bool {
    try await probe { RedisCommand("SET", arguments: [$0, [], Array("XX".utf8)]) }
      .contains { $0.reply.errorCode == "OOM" }
  }

  /// A Redis that is only full can be fenced.
  func refusesFence() async throws -> Bool { try await writeRefusal() != nil }

  func writeRefusal() async throws -> String? {
    // A full server would answer SET with OOM, which hides the other refusals.
    for (primary, reply) in try await probe({ RedisCommand("DEL", arguments: [$0]) }) {
      switch reply.errorCode {
      case "NOREPLICAS": return "\(primary) refuses writes until it has min-replicas-to-write replicas"
      case "MISCONF": return "\(primary) refuses writes until it can save to its disk"
      default: continue
      }
    }
    return nil
  }

  /// Sends each primary a command for a key that does not exist.
  private func probe(_ command: ([UInt8]) -> RedisCommand) async throws
    -> [(primary: ServerAddress, reply: RedisReply)]
  {
    let map = try await session.router.map()
    var replies: [(primary: ServerAddress, reply: RedisReply)] = []
    for primary in map.primaries {
      guard let slot = map.slots.first(where: { map.primary(of: $0) == primary }) else { continue }
      let probe = command(Self.probeKey + SlotMap.tag(for: slot))
      replies.append((primary, try await session.router.connection(to: primary).send([probe])[0]))
    }
    return replies
  }

  /// Redis checks a command's rights before its slot and its arguments, so any other error means that it is allowed.
  private func checkRights(on connection: RedisConnection, isCluster: Bool) async throws {
    func probes(_ key: [UInt8], _ commands: [[String]]) -> [RedisCommand] {
      commands.map { RedisCommand($0[0], arguments: [key] + $0.dropFirst().map { Array($0.utf8) }) }
        + [RedisCommand("EVAL", "return 1", "1", arguments: [key])]
    }
    let common = [["GET"], ["SET", "", "XX"], ["DEL"]]
    let key = scope.prefix + Self.probeKey
    let deadlineProbes =
      !scope.carriesDeadlines
      ? []
      : [
        RedisCommand("PEXPIRETIME", arguments: [key]), RedisCommand("PERSIST", arguments: [key]),
        RedisCommand("PEXPIREAT", arguments: [key, Array("1".utf8)]),
        RedisCommand("EVAL_RO", "return 1", "1", arguments: [key]), RedisCommand("TIME"),
      ]
    let groups: [(target: String, commands: [RedisCommand])] = [
      (
        " on keys under '\(printable(scope.prefix))'",
        probes(key, common + [["GETRANGE", "0", "0"], ["STRLEN"], ["PTTL"]]) + deadlineProbes
      ),
      (
        " on keys under '\(printable(StoreScope.marker))'",
        // HSET lacks its last value, so it fails without writing.
        probes(Self.probeKey, common + [["HSET", "a", "", "b"], ["HDEL", "a"], ["HGETALL"]])
      ),
      (
        "",
        [
          RedisCommand("SCAN", "0", "COUNT", "1"), RedisCommand("PING"), RedisCommand("CLIENT", "ID"),
          RedisCommand("CLIENT", "SETNAME", ""),
        ] + (isCluster ? [RedisCommand("ASKING"), RedisCommand("PING")] : [])
      ),
    ]
    var missing: [String] = []
    for (target, commands) in groups {
      let refused = zip(commands, try await connection.send(commands)).filter { _, reply in
        guard case .error(let text) = reply else { return false }
        return reply.errorCode == "NOPERM" || text.contains("unknown command")
      }
      if !refused.isEmpty { missing.append(refused.map(\.0.name).joined(separator: ", ") + target) }
    }
    guard !missing.isEmpty else { return }
    throw StoreError(
      .denied,
      "\(connection.endpoint) does not allow this user \(missing.joined(separator: "; ")). Grant the rights for "
        + "`migrate` that the manual lists under \"Rights in the store\"")
  }
}

extension StoreScope {
  /// The command that takes away a user's write rights, except for the skipped and excluded keys. It needs a selector of Redis 7.
  func redisRevocation(isCluster: Bool) -> String {
    let globs = skipped.map { prefix in
      prefix.flatMap { "*?[]\\".utf8.contains($0) ? [UInt8(ascii: "\\"), $0] : [$0] } + [UInt8(ascii: "*")]
    }
    let patterns = (globs + excluded.map(\.bytes)).flatMap { Array(" ~".utf8) + Self.forSelector($0) }
    let selector = shellWord(Array("(+@write -@dangerous".utf8) + patterns + [UInt8(ascii: ")")])
    let remarks: [String?] = [
      isCluster ? "on every node" : nil, prefix.isEmpty ? nil : "it also blocks keys outside the prefix",
      patterns.isEmpty ? nil : "before Redis 7, write the skipped keys as another user instead",
    ]
    let remark = remarks.compactMap { $0 }.joined(separator: "; ")
    return "redis-cli ACL SETUSER USER -@write" + (patterns.isEmpty ? "" : " \(selector)")
      + (remark.isEmpty ? "" : " # \(remark)")
  }

  /// A pattern in a selector cannot contain spaces, quotes or NUL, so "?" stands for them.
  private static func forSelector(_ glob: [UInt8]) -> [UInt8] {
    var result: [UInt8] = []
    var rest = glob[...]
    while let first = rest.popFirst() {
      let token = first == UInt8(ascii: "\\") ? [first] + (rest.popFirst().map { [$0] } ?? []) : [first]
      result += token.contains { $0 <= 0x20 || "'\"".utf8.contains($0) } ? [UInt8(ascii: "?")] : token
    }
    return result
  }
}

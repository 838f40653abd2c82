import StreamDiffCore

/// Keeps a `StoreMark` beside each guard key, and reads each primary's role and eviction counters.
struct RedisMarks {
  /// Arguments: the least acceptable mark ("" for any), and the new one. Returns the former mark.
  private static let raiseScript = """
    local held = redis.call('GET', KEYS[1])
    if (held or '') >= ARGV[1] and (held or '') < ARGV[2] then
      redis.call('DEL', KEYS[1]) -- After a first write, a script may exceed maxmemory.
      redis.call('SET', KEYS[1], ARGV[2])
    end
    return held
    """

  let session: RedisSession
  let scope: StoreScope

  func observe(_ claim: StoreClaim, raising step: StoreMarkStep?) async throws -> StoreObservation {
    // Slot 0 has a guard key in every slot map.
    let map = try await session.router.map()
    let keys = session.fence?.markKeys ?? [RedisFence(claim, runIDs: [], map: map).markKey(in: 0)]
    let step = session.fence?.refusal == nil ? step : nil
    let replies: [RedisReply]
    do {
      if let step {
        let bounds = [step.least?.text ?? [], step.next.text]
        replies = try await session.write(
          keys.map { RedisCommand("EVAL", Self.raiseScript, "1", arguments: [$0] + bounds) })
      } else {
        replies = try await session.read(keys.map { RedisCommand("GET", arguments: [$0]) })
      }
    } catch let error as StoreError where error.code == .unsuitable || error.code == .unavailable {
      guard let seen = try? await inspect(), seen.replica != nil else { throw error }
      return seen
    }
    var seen = try await inspect()
    seen.marks = replies.map { $0.bytes.flatMap { StoreMark(text: $0) } }
    seen.isAdvanced = step != nil
    return seen
  }

  func holdsGuard(of claim: StoreClaim) async throws -> Bool {
    let keys = try await RedisFence(claim, runIDs: [], map: session.router.map()).guardKeys
    return try await session.read(keys.map { RedisCommand("GET", arguments: [$0]) }).contains {
      $0.bytes != nil
    }
  }

  private func inspect() async throws -> StoreObservation {
    let primaries = try await session.router.map().primaries.concurrentMap { [session, scope] node in
      let connection = try await session.router.connection(to: node)
      try session.checkRunID(of: connection)
      return try await Primary(connection, scope)
    }
    return StoreObservation(
      marks: [], isAdvanced: false, incarnation: primaries.map(\.incarnation).sorted().joined(separator: ","),
      servers: primaries.map(\.server).sorted { $0.id < $1.id },
      replica: primaries.lazy.compactMap(\.replica).first)
  }
}

/// What INFO tells about a server that should be a primary.
private struct Primary: Sendable {
  let server: StoreObservation.Server
  let incarnation: String
  /// The server's address, if it is a replica.
  let replica: String?

  init(_ connection: RedisConnection, _ scope: StoreScope) async throws {
    let commands = ["replication", "stats", "memory", "commandstats"].map { RedisCommand("INFO", $0) }
    var fields: [ArraySlice<UInt8>: ArraySlice<UInt8>] = [:]
    for (reply, command) in zip(try await connection.send(commands), commands) {
      if let failure = connection.failure(reply, of: command) { throw failure }
      for line in (reply.bytes ?? []).split(separator: UInt8(ascii: "\n")) {
        guard let colon = line.firstIndex(of: UInt8(ascii: ":")) else { continue }
        fields[line[..<colon]] = line[(colon + 1)...].prefix { $0 != UInt8(ascii: "\r") }
      }
    }
    func field(_ name: String) -> String {
      String(decoding: fields[ArraySlice(name.utf8)] ?? [], as: UTF8.self)
    }
    let runID = connection.server.runID
    let policy = field("maxmemory_policy")
    let calls = field("cmdstat_config|set").dropFirst("calls=".count).prefix(while: \.isNumber)
    server = StoreObservation.Server(
      id: CRC32C(Array(runID.utf8)).rawValue,
      policy: scope.isEvicted(under: policy)
        ? .allKeys : policy.hasPrefix("volatile") ? .volatile : .noEviction,
      evictedKeys: UInt64(field("evicted_keys")) ?? 0, reconfigurations: UInt64(calls) ?? 0)
    // A promotion sets both replication ids. The first one alone also changes when a first replica connects.
    let wasPromoted = field("master_replid2").contains { $0 != "0" }
    incarnation = wasPromoted ? "\(runID)/\(field("master_replid"))" : runID
    replica = field("role") == "master" ? nil : "\(connection.endpoint)"
  }
}

import StreamDiffCore
import Synchronization

/// Reads keys with commands of the ACL category `@read` alone, and with EVAL_RO if the scope carries deadlines.
struct RedisReader: Sendable {
  /// Up to this many values are read without asking for their sizes first.
  private static let unmeasuredKeys = 8
  private static let scanCount = "2000"

  /// Returns the value, or 0 for another type, and the result of PEXPIRETIME. The limit keeps Lua's number exact.
  private static let deadlineScript = """
    local value = redis.pcall('GETRANGE', KEYS[1], 0, \(Limits.valueBytes))
    if type(value) ~= 'string' and not value.err:find('WRONGTYPE') then return value end
    local deadline = math.min(redis.call('PEXPIRETIME', KEYS[1]), \(KeyDeadline.latest.unixMilliseconds + 1))
    return {type(value) == 'string' and value or 0, deadline}
    """

  let session: RedisSession
  let scope: StoreScope

  func scan(from cursor: StoreCursor) async throws -> StorePage {
    var next = cursor
    let map = if let map = cursor.slots { map } else { try await session.router.stableMap() }
    next.slots = map
    if next.listed.isEmpty { try await list(&next, map) }
    let read = try await readSome(next.listed)
    next.listed.removeFirst(read.count)
    let records = read.filter { $0.content != .absent }
    guard next.listed.isEmpty, next.shard == map.primaries.count else {
      return StorePage(records: records, next: next)
    }
    // A key that moves to a primary that was already scanned is missed.
    guard try await session.router.stableMap() == map else {
      throw StoreError(.gap, "slots of \(session.address) moved while it was being read")
    }
    try await session.checkGuard()
    return StorePage(records: records, next: nil)
  }

  /// Reads the first keys, until their values fill a page.
  func readSome(_ keys: [[UInt8]]) async throws -> [StoreRecord] {
    let limit = session.replyBytes.load(ordering: .relaxed)
    guard keys.count > (limit < StorePage.targetBytes ? 1 : Self.unmeasuredKeys) else {
      return try await read(keys)
    }
    var bytes = 0
    let fitting = try await session.read(keys.map { RedisCommand("STRLEN", arguments: [$0]) }).prefix {
      size in
      bytes += min(max(size.integer ?? 0, 0), Limits.valueBytes)
      return bytes <= limit
    }
    return try await read(Array(keys.prefix(max(1, fitting.count))))
  }

  func read(_ keys: [[UInt8]]) async throws -> [StoreRecord] {
    var records = try await scope.carriesDeadlines ? readWithDeadlines(keys) : readWithoutDeadlines(keys)
    if records.contains(where: { $0.content == .absent }) { try await session.checkGuard() }
    let others = records.indices.filter { records[$0].content == .unsupported(.type) }
    for (index, type) in zip(others, try await types(of: others.map { keys[$0] })) {
      records[index] = StoreRecord(key: keys[index], content: .unsupported(.type), type: type)
    }
    return records
  }

  /// Types only improve reports, so a user without the right to TYPE gets none.
  private func types(of keys: [[UInt8]]) async throws -> [String?] {
    guard !keys.isEmpty, session.mayAskTypes.load(ordering: .relaxed) else { return [] }
    do {
      // The key may have changed since it was read.
      return try await session.read(keys.map { RedisCommand("TYPE", arguments: [$0]) }).map {
        ["", "none", "string"].contains($0.text) ? nil : printable($0.text.utf8.prefix(32))
      }
    } catch let error as StoreError where error.code == .denied || error.code == .unsuitable {
      session.mayAskTypes.store(false, ordering: .relaxed)
      return []
    }
  }

  private func readWithDeadlines(_ keys: [[UInt8]]) async throws -> [StoreRecord] {
    guard !keys.isEmpty else { return [] }
    let replies = try await session.read(
      keys.map { RedisCommand("EVAL_RO", Self.deadlineScript, "1", arguments: [$0]) })
    return try zip(keys, replies).map { key, reply in
      guard reply.elements.count == 2, let time = reply.elements[1].integer else {
        throw StoreError(.unsuitable, "\(session.address) sent a malformed reply to EVAL_RO")
      }
      // PEXPIRETIME is -2 for an absent key, and -1 for one that does not expire.
      if time == -2 { return StoreRecord(key: key, content: .absent) }
      guard let value = reply.elements[0].bytes else {
        return StoreRecord(key: key, content: .unsupported(.type))
      }
      let deadline = KeyDeadline(unixMilliseconds: UInt64(clamping: time))
      guard deadline != nil || time == -1 else {
        return StoreRecord(key: key, content: .unsupported(.farDeadline), expiringValue: value)
      }
      return StoreRecord(key: key, content: .value(value), deadline: deadline)
    }
  }

  /// GETRANGE fetches one byte more than a value may have, where GET could fetch 512 MiB.
  private func readWithoutDeadlines(_ keys: [[UInt8]]) async throws -> [StoreRecord] {
    let bounds = [0, Limits.valueBytes].map { Array(String($0).utf8) }
    var records = try await read(keys) { RedisCommand("GETRANGE", arguments: [$0] + bounds) }
    // GETRANGE also returns an empty string for a key that is created just after it.
    let empty = records.indices.filter { records[$0].content == .value([]) }
    let confirmed = try await read(empty.map { keys[$0] }) { RedisCommand("GET", arguments: [$0]) }
    for (index, record) in zip(empty, confirmed) { records[index] = record }
    return records
  }

  private func read(_ keys: [[UInt8]], with command: ([UInt8]) -> RedisCommand) async throws -> [StoreRecord]
  {
    guard !keys.isEmpty else { return [] }
    let replies = try await session.read(
      keys.flatMap { [command($0), RedisCommand("PTTL", arguments: [$0])] })
    return keys.enumerated().map { index, key in
      // PTTL is -2 for an absent key, and -1 for one that does not expire.
      let content: StoreContent =
        switch (replies[2 * index], replies[2 * index + 1]) {
        case (.null, _), (_, .integer(-2)): .absent
        case (.string(let value), .integer(-1)): .value(value)
        case (.string, _): .unsupported(.ttl)
        default: .unsupported(.type)
        }
      let expiring = content == .unsupported(.ttl) ? replies[2 * index].bytes : nil
      return StoreRecord(key: key, content: content, expiringValue: expiring)
    }
  }

  private func list(_ cursor: inout StoreCursor, _ map: SlotMap) async throws {
    let connection = try await session.router.connection(to: map.primaries[cursor.shard])
    try session.checkRunID(of: connection)
    guard cursor.connection == nil || cursor.connection === connection else {
      throw StoreError(.gap, "the connection to \(session.address) broke while it was being read")
    }
    let position = cursor.connection == nil ? "0" : String(decoding: cursor.position, as: UTF8.self)
    let pattern = scope.prefix.flatMap { [UInt8(ascii: "\\"), $0] } + [UInt8(ascii: "*")]
    let command = RedisCommand("SCAN", position, "COUNT", Self.scanCount, "MATCH", arguments: [pattern])
    let reply = try await connection.call(command).elements
    guard reply.count == 2, let next = reply[0].bytes, case .array(let keys) = reply[1] else {
      throw StoreError(.unsuitable, "\(session.address) sent a malformed reply to SCAN")
    }
    let isDone = reply[0].text == "0"
    var seen: Set<[UInt8]> = []
    cursor.listed = keys.compactMap(\.bytes).filter { scope.contains($0) && seen.insert($0).inserted }
    cursor.position = next
    cursor.connection = isDone ? nil : connection
    if isDone { cursor.shard += 1 }
  }
}

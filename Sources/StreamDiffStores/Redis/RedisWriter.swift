import StreamDiffCore
import Synchronization

/// Writes each key with one script, which checks the key's state, changes it and stores the receipt.
struct RedisWriter: Sendable {
  typealias ReceiptField = (hash: [UInt8], name: [UInt8])

  private static let attempts = 16

  /// Keys: the entry and, optionally, its slot's receipts. Returns nil if it changed nothing. Arguments:
  /// 1. the expected value: "*" any, "-" absent, or "=" and the value
  /// 2. the expected deadline: "*" any, "-" none (the only form that Redis 6.2 can check), or Unix milliseconds
  /// 3. the change: "-" to delete, "~" to keep the value, or "=" and the value
  /// 4. the new deadline: "-" none, or Unix milliseconds
  /// 5. the receipt's name
  private static let script = """
    local key, expected, expectedDeadline, change, deadline = KEYS[1], ARGV[1], ARGV[2], ARGV[3], ARGV[4]
    local size = redis.pcall('STRLEN', key)
    if type(size) ~= 'number' or size > \(Limits.valueBytes) then return false end
    local held = redis.call(expectedDeadline == '-' and 'PTTL' or 'PEXPIRETIME', key)
    if held > \(KeyDeadline.latest.unixMilliseconds) or held == -2 and change == '~' then return false end
    if expectedDeadline ~= '*' and math.max(held, -1) ~= (tonumber(expectedDeadline) or -1) then return false end
    if expected ~= '*' then
      local value = redis.call('GET', key)
      if expected ~= (value and '=' .. value or '-') then return false end
    end
    if KEYS[2] and redis.acl_check_cmd and not redis.acl_check_cmd('HSET', KEYS[2], '', '') then
      return redis.error_reply('NOPERM a receipt needs HSET')
    end
    if change == '-' then redis.call('DEL', key)
    elseif change == '~' and deadline == '-' then redis.call('PERSIST', key)
    elseif change == '~' then redis.call('PEXPIREAT', key, deadline)
    elseif deadline == '-' then redis.call('SET', key, change:sub(2))
    else redis.call('SET', key, change:sub(2), 'PXAT', deadline) end
    if KEYS[2] then redis.call('HSET', KEYS[2], ARGV[5], key) end
    return 1
    """

  let reader: RedisReader

  private var session: RedisSession { reader.session }

  /// Redis cannot compute our digests. So a key is read to check its digest, and to learn why a write was refused.
  func commit(_ writes: [StoreWrite], receipt: ReceiptField? = nil) async throws -> [StoreOutcome] {
    var outcomes = [StoreOutcome?](repeating: nil, count: writes.count)
    var open = Array(writes.indices)
    for attempt in 0..<Self.attempts {
      let unknown = open.filter { if case .digest = writes[$0].expectation { true } else { attempt > 0 } }
      var values: [Int: [UInt8]] = [:]
      for (index, record) in zip(unknown, try await readInParts(unknown.map { writes[$0].key })) {
        outcomes[index] = record.refusal(of: writes[index])
        values[index] = record.value
      }
      open.removeAll { outcomes[$0] != nil }
      let commands = open.map { command(writes[$0], replacing: values[$0], receipt: receipt) }
      for (index, reply) in zip(open, try await session.write(commands)) where reply != .null {
        outcomes[index] = .applied
      }
      open.removeAll { outcomes[$0] != nil }
      if open.isEmpty { return outcomes.compactMap { $0 } }
    }
    throw StoreError(.unavailable, "other clients of \(session.address) keep rewriting the same keys")
  }

  private func readInParts(_ keys: [[UInt8]]) async throws -> [StoreRecord] {
    guard session.replyBytes.load(ordering: .relaxed) < StorePage.targetBytes else {
      return try await reader.read(keys)
    }
    var records: [StoreRecord] = []
    while records.count < keys.count { records += try await reader.readSome(Array(keys[records.count...])) }
    return records
  }

  private func command(_ write: StoreWrite, replacing old: [UInt8]?, receipt: ReceiptField?) -> RedisCommand {
    func word(_ text: String) -> [UInt8] { Array(text.utf8) }
    func value(_ bytes: [UInt8]?) -> [UInt8] { bytes.map { word("=") + $0 } ?? word("-") }
    func time(_ deadline: KeyDeadline?) -> [UInt8] { word(deadline.map { "\($0.unixMilliseconds)" } ?? "-") }
    if let new = write.value, write.expectation == .absent, write.expectedDeadline.deadline == nil,
      receipt == nil
    {
      let expiry = write.deadline == nil ? [] : [word("PXAT"), time(write.deadline)]
      return RedisCommand("SET", arguments: [write.key, new, word("NX")] + expiry)
    }
    let acceptsAnyDeadline = reader.scope.carriesDeadlines && write.expectedDeadline == .any
    let arguments = [
      write.expectation == .any ? word("*") : value(old),
      acceptsAnyDeadline ? word("*") : time(write.expectedDeadline.deadline),
      write.changesOnlyDeadline ? word("~") : value(write.value), time(write.deadline),
    ]
    guard let receipt else {
      return RedisCommand("EVAL", Self.script, "1", arguments: [write.key] + arguments)
    }
    return RedisCommand(
      "EVAL", Self.script, "2", arguments: [write.key, receipt.hash] + arguments + [receipt.name])
  }
}

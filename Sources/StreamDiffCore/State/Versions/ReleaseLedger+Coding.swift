/// The encoding of a ledger, with the fields of `VersionFields`:
///
///     format u8 = 1 | stable was removed u8 | list of withdrawals | list of rules
///     withdrawal   channel text | root 32 | optional from u64 | to u64 | time u64 | writer text | message text
///     rules        list of pattern texts | list of roots 32
extension ReleaseLedger {
  /// No encoding is longer.
  package static let maximumBytes: Int = 640 << 10
  private static let format: UInt8 = 1

  package func encode() -> [UInt8] {
    var writer = VersionFields(bytes: [Self.format])
    writer.add(wasStableRemoved)
    writer.list(withdrawals) { writer, withdrawal in
      writer.add(withdrawal.channel.description)
      writer.bytes += withdrawal.root.bytes
      writer.optional(withdrawal.move.from) { $0.add($1) }
      writer.add(withdrawal.move.to)
      writer.add(withdrawal.move.time)
      writer.add(withdrawal.move.writer)
      writer.add(withdrawal.move.message)
    }
    writer.list(rules) { writer, list in
      writer.list(list.patterns) { $0.add($1) }
      writer.list(list.roots) { $0.bytes += $1.bytes }
    }
    return writer.bytes
  }

  /// - Returns: `nil` unless `encode` produces exactly these bytes for a ledger within the limits.
  package init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    guard bytes.count <= Self.maximumBytes, reader.u8() == Self.format, let wasRemoved = reader.flag(),
      let withdrawals = reader.list(.u16, { $0.withdrawal() }), let rules = reader.list(.u16, { $0.rules() }),
      withdrawals.count <= Self.maximumWithdrawals,
      rules.reduce(0, { $0 + $1.bytes }) <= Self.maximumRuleBytes
    else { return nil }
    self.init()
    self.withdrawals = withdrawals
    self.rules = rules
    wasStableRemoved = wasRemoved
    guard encode() == bytes else { return nil }
  }
}

extension LittleEndianReader {
  fileprivate mutating func withdrawal() -> ReleaseLedger.Withdrawal? {
    guard let channel = tag(), let root = digest(), let from = optional({ $0.u64() }), let to = u64(),
      let time = u64(), let writer = text(.u16), let message = text(.u16)
    else { return nil }
    var move = VersionLog.Move(from: from, to: to)
    move.time = time
    move.writer = writer
    move.message = message
    return ReleaseLedger.Withdrawal(of: root, from: channel, by: move)
  }

  fileprivate mutating func rules() -> ReleaseLedger.Rules? {
    guard let patterns = list(.u16, { $0.text(.u16) }), let roots = list(.u16, { $0.digest() }),
      1...Exclusions.maximumPatterns ~= patterns.count, 1...ReleaseLedger.maximumRootsPerList ~= roots.count,
      patterns.allSatisfy({ $0.utf8.count <= UInt16.max })
    else { return nil }
    return ReleaseLedger.Rules(patterns: patterns, roots: roots)
  }
}

import CStreamDiffProtos
public import NIOCore
public import StreamDiffCore

/// The request of every Migration method. migration.proto describes the fields.
package struct MigrationRequest: WireMessage {
  package var keyspace: String
  package var plan: MigrationPlan?
  package var limits = CutoverLimits()
  package var isDryRun = false
  package var acceptsLoss = false
  package var isForced = false

  package init(keyspace: String) { self.keyspace = keyspace }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__migration_request__unpack) {
      message throws(WireError) in
      var request = Self(keyspace: try ProtoCoding.string(message.keyspace, "keyspace"))
      if let plan = message.plan { request.plan = try MigrationPlan(plan.pointee) }
      if let limits = message.limits?.pointee {
        request.limits.matches = try ProtoCoding.count(limits.matches, "matches")
        request.limits.errorRate = try share(limits.error_rate, "error_rate")
        request.limits.p99Difference = .microseconds(limits.p99_difference_us)
        request.limits.memoryGrowth = try share(limits.memory_growth, "memory_growth")
        request.limits.window = .microseconds(limits.window_us)
        request.limits.freeze = .microseconds(limits.freeze_us)
        request.limits.align = .microseconds(limits.align_us)
      }
      request.isDryRun = message.dry_run != 0
      request.acceptsLoss = message.accept_loss != 0
      request.isForced = message.force != 0
      return request
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__MigrationRequest(), streamdiff__v1__migration_request__init
    ) { message, arena in
      message.keyspace = arena.string(keyspace)
      message.plan = plan?.message(in: &arena)
      message.limits = arena.message(streamdiff__v1__cutover_limits__init) { message, _ in
        message.matches = UInt64(clamping: limits.matches)
        message.error_rate = limits.errorRate
        message.p99_difference_us = microseconds(limits.p99Difference)
        message.memory_growth = limits.memoryGrowth
        message.window_us = microseconds(limits.window)
        message.freeze_us = microseconds(limits.freeze)
        message.align_us = microseconds(limits.align)
      }
      message.dry_run = isDryRun ? 1 : 0
      message.accept_loss = acceptsLoss ? 1 : 0
      message.force = isForced ? 1 : 0
    }
  }
}

extension MigrationStatus: WireMessage {
  public init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__migration_status__unpack) {
      message throws(WireError) in
      try Self(message)
    }
  }

  private init(_ message: Streamdiff__V1__MigrationStatus) throws(WireError) {
    guard let name = KeyspaceName(try ProtoCoding.string(message.keyspace, "keyspace")),
      let plan = message.plan
    else { throw WireError(.malformed, "a migration needs a keyspace and a plan") }
    self.init(of: name)
    self.plan = try MigrationPlan(plan.pointee)
    id = try text(message.id) ?? ""
    owner = try word(message.owner, "owner")
    phase = try word(message.phase, "phase")
    epoch = try ProtoCoding.index(message.epoch, "epoch")
    problem = try text(message.problem)
    lag = .microseconds(message.lag_us)
    groupRoot = try ProtoCoding.digest(message.group_root, "group_root")
    storeRoot = try ProtoCoding.digest(message.store_root, "store_root")
    groupEntries = try ProtoCoding.count(message.group_entries, "group_entries")
    storeEntries = try ProtoCoding.count(message.store_entries, "store_entries")
    progress = try share(message.progress, "progress")
    for count in elements(message.records, message.n_records) {
      guard let outcome = try text(count.outcome).flatMap(Outcome.init) else { continue }
      records[outcome] = try ProtoCoding.count(count.records, "records")
    }
    for gate in elements(message.gates, message.n_gates) {
      gates.append(
        try MigrationGate(
          text(gate.name) ?? "", isOpen: gate.open != 0, value: text(gate.value) ?? "",
          limit: text(gate.limit) ?? ""))
    }
    for key in elements(message.skipped, message.n_skipped) { skipped.append(try ListedKey(key)) }
    for key in elements(message.strays, message.n_strays) { strays.append(try ListedKey(key)) }
    for count in elements(message.key_counts, message.n_key_counts) {
      guard let fate = try text(count.fate).flatMap(KeyCount.Fate.init) else { continue }
      keyCounts.append(
        try KeyCount(
          fate, kind: text(count.kind) ?? "", keys: ProtoCoding.count(count.keys, "keys"),
          example: [UInt8](count.example)))
    }
    if let steps = message.last_cutover?.pointee {
      var timing = Timing()
      timing.freeze = .microseconds(steps.freeze_us)
      timing.align = .microseconds(steps.align_us)
      timing.switch = .microseconds(steps.switch_us)
      lastCutover = timing
    }
    lastAbort = try text(message.last_abort)
    for note in Array(message.notes, count: message.n_notes) { notes.append(try text(note) ?? "") }
  }

  public func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.encode(
      into: &buffer, Streamdiff__V1__MigrationStatus(), streamdiff__v1__migration_status__init
    ) { message, arena in
      message.id = arena.string(id)
      message.keyspace = arena.string(keyspace.description)
      message.plan = plan.message(in: &arena)
      message.owner = arena.string(owner.rawValue)
      message.phase = arena.string(phase.rawValue)
      message.epoch = epoch.rawValue
      message.problem = arena.string(problem ?? "")
      message.lag_us = microseconds(lag)
      message.group_root = arena.bytes(groupRoot?.bytes ?? [])
      message.store_root = arena.bytes(storeRoot?.bytes ?? [])
      message.group_entries = UInt64(groupEntries)
      message.store_entries = UInt64(storeEntries)
      message.progress = progress
      if let lastCutover {
        message.last_cutover = arena.message(streamdiff__v1__cutover_timing__init) { steps, _ in
          steps.freeze_us = microseconds(lastCutover.freeze)
          steps.align_us = microseconds(lastCutover.align)
          steps.switch_us = microseconds(lastCutover.switch)
        }
      }
      message.last_abort = arena.string(lastAbort ?? "")
      fillLists(&message, &arena)
    }
  }

  private func fillLists(_ message: inout Streamdiff__V1__MigrationStatus, _ arena: inout MessageArena) {
    let counts = records.sorted { $0.key.rawValue < $1.key.rawValue }
    message.n_records = counts.count
    message.records = arena.messages(counts, streamdiff__v1__migration_count__init) { message, count, arena in
      message.outcome = arena.string(count.key.rawValue)
      message.records = UInt64(count.value)
    }
    message.n_gates = gates.count
    message.gates = arena.messages(gates, streamdiff__v1__migration_gate__init) { message, gate, arena in
      message.name = arena.string(gate.name)
      message.open = gate.isOpen ? 1 : 0
      message.value = arena.string(gate.value)
      message.limit = arena.string(gate.limit)
    }
    message.n_skipped = skipped.count
    message.skipped = arena.messages(skipped, streamdiff__v1__migration_key__init) { $1.fill(&$0, &$2) }
    message.n_strays = strays.count
    message.strays = arena.messages(strays, streamdiff__v1__migration_key__init) { $1.fill(&$0, &$2) }
    message.n_key_counts = keyCounts.count
    message.key_counts = arena.messages(keyCounts, streamdiff__v1__migration_key_count__init) {
      message, count, arena in
      message.fate = arena.string(count.fate.rawValue)
      message.kind = arena.string(count.kind)
      message.keys = UInt64(count.keys)
      message.example = arena.bytes(count.example)
    }
    let texts: [UnsafeMutablePointer<CChar>?] = notes.map { arena.string($0) }
    message.n_notes = texts.count
    message.notes = arena.array(copying: texts)
  }
}

extension MigrationStatus.ListedKey {
  fileprivate init(_ message: Streamdiff__V1__MigrationKey) throws(WireError) {
    self.init([UInt8](message.key), reason: try text(message.reason) ?? "")
  }

  fileprivate func fill(_ message: inout Streamdiff__V1__MigrationKey, _ arena: inout MessageArena) {
    message.key = arena.bytes(key)
    message.reason = arena.string(reason)
  }
}

extension MigrationPlan {
  fileprivate init(_ message: Streamdiff__V1__MigrationPlan) throws(WireError) {
    self.init(
      store: try text(message.store) ?? "", origin: try word(message.origin, "origin"),
      prefix: [UInt8](message.prefix),
      skipped: Array(message.skipped, count: message.n_skipped).map { [UInt8]($0) },
      excluded: Array(message.excluded, count: message.n_excluded).map { [UInt8]($0) },
      movesDeadlines: message.moves_deadlines != 0)
  }

  fileprivate func message(in arena: inout MessageArena) -> UnsafeMutablePointer<
    Streamdiff__V1__MigrationPlan
  > {
    arena.message(streamdiff__v1__migration_plan__init) { message, arena in
      message.store = arena.string(store)
      message.origin = arena.string(origin.rawValue)
      message.prefix = arena.bytes(prefix)
      let prefixes = skipped.map { arena.bytes($0) }
      message.n_skipped = prefixes.count
      message.skipped = arena.array(copying: prefixes)
      let globs = excluded.map { arena.bytes($0) }
      message.n_excluded = globs.count
      message.excluded = arena.array(copying: globs)
      message.moves_deadlines = movesDeadlines ? 1 : 0
    }
  }
}

/// - Returns: the field, safe to print; `nil` if it is empty.
private func text(_ field: UnsafeMutablePointer<CChar>?) throws(WireError) -> String? {
  let text = try ProtoCoding.string(field, "a text field")
  return text.isEmpty ? nil : printable(text.utf8)
}

private func word<Word: RawRepresentable<String>>(_ field: UnsafeMutablePointer<CChar>?, _ name: StaticString)
  throws(WireError) -> Word
{
  guard let word = Word(rawValue: try ProtoCoding.string(field, name)) else {
    throw WireError(.malformed, "\(name) is none of the words that migration.proto lists")
  }
  return word
}

private func share(_ value: Double, _ name: StaticString) throws(WireError) -> Double {
  guard 0...1 ~= value else { throw WireError(.malformed, "\(name) is \(value); it takes 0 to 1") }
  return value
}

private func elements<M>(_ first: UnsafeMutablePointer<UnsafeMutablePointer<M>?>?, _ count: Int) -> [M] {
  Array(first, count: count).compactMap { $0?.pointee }
}

private func microseconds(_ time: Duration) -> Int64 { Int64(clamping: time.attoseconds / 1_000_000_000_000) }

// The stored and logged forms of rollouts in batches. VersionCoding.swift describes the basic fields.
//
//     policy   size text | bake ms u64 | timeout ms u64 | failures u64 | optional next channel text
//     cursor   batch u64 | batches u64 | machines u64 | optional first and last place, u64 each | second pass u8 | lost u64
//     halt     cause u8 | name text | detail text | failures u64 | switched u64 | optional session 16

extension BatchRollout {
  /// `channel text | version u64 | 1 | root 32 | id u64 | policy | note | phase u8 | phase start u64 | revision u64 | cursor
  /// | optional halt | follows halt u8`
  package func encode() -> [UInt8] {
    var writer = VersionFields()
    writer.add(channel.description)
    writer.bytes += content.encode()
    writer.add(id.rawValue)
    writer.add(policy)
    writer.add(note)
    writer.bytes.append(UInt8(phase.number))
    writer.add(phaseStart.rawValue)
    writer.add(revision.rawValue)
    writer.add(cursor)
    writer.optional(halt) { $0.add($1) }
    writer.add(followsHalt)
    return writer.bytes
  }

  /// - Returns: `nil` unless `encode` produces exactly these bytes.
  package init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    guard let channel = reader.tag(), let content = ReleasedContent(reading: &reader),
      content.root != nil,
      let id = reader.index(), let policy = reader.policy(), let note = reader.note(),
      let phase: Phase = reader.numbered(), let phaseStart = reader.index(), let revision = reader.index(),
      let cursor = reader.cursor(), let halt = reader.optional({ $0.halt() }), let followsHalt = reader.flag()
    else { return nil }
    self.init(phase, to: content, on: channel, policy: policy, note: note, at: id)
    self.phaseStart = phaseStart
    self.revision = revision
    self.cursor = cursor
    self.halt = halt
    self.followsHalt = followsHalt
    guard encode() == bytes else { return nil }
  }
}

extension VersionFields {
  /// Writes one of these:
  ///
  ///     1 release, 2 rollback   the fields of a move | policy
  ///     3 step                  tag text | revision u64 | time u64 | 1, cursor (open); 2, halt; 3 (finish)
  mutating func add(_ change: BatchChange) {
    switch change.kind {
    case .release(let move, let policy):
      bytes.append(1)
      add(move)
      add(policy)
    case .rollBack(let move, let policy):
      bytes.append(2)
      add(move)
      add(policy)
    case .step(let tag, let revision, let step, let time):
      bytes.append(3)
      add(tag.description)
      add(revision.rawValue)
      add(time)
      add(step)
    }
  }

  private mutating func add(_ step: BatchStep) {
    switch step {
    case .open(let cursor):
      bytes.append(1)
      add(cursor)
    case .halt(let halt):
      bytes.append(2)
      add(halt)
    case .finish: bytes.append(3)
    }
  }

  fileprivate mutating func add(_ policy: BatchPolicy) {
    add(policy.size.description)
    for time in [policy.bake, policy.timeout] { add(UInt64((time.seconds * 1000).rounded())) }
    add(UInt64(policy.maximumFailures))
    optional(policy.nextChannel) { $0.add($1.description) }
  }

  fileprivate mutating func add(_ cursor: BatchRollout.Cursor) {
    for count in [cursor.batch, cursor.batches, cursor.machines] { add(UInt64(count)) }
    optional(cursor.places) { writer, places in
      writer.add(places.lowerBound)
      writer.add(places.upperBound)
    }
    add(cursor.isSecondPass)
    add(UInt64(cursor.lost))
  }

  fileprivate mutating func add(_ halt: BatchRollout.Halt) {
    bytes.append(UInt8(halt.cause.number))
    add(halt.name)
    add(halt.detail)
    add(UInt64(halt.failures))
    add(UInt64(halt.switched))
    optional(halt.session) { $0.bytes += $1.bytes }
  }
}

extension LittleEndianReader {
  mutating func batchChange() -> BatchChange? {
    let kind = u8()
    if kind == 3 {
      guard let tag = tag(), let revision = index(), let time = u64(), let step = step() else { return nil }
      return BatchChange(.step(tag, revision: revision, step, time: time))
    }
    guard let move = tagChange(), let policy = policy() else { return nil }
    return BatchChange(kind == 1 ? .release(move, policy) : .rollBack(move, policy))
  }

  private mutating func step() -> BatchStep? {
    switch u8() {
    case 1: cursor().map { .open($0) }
    case 2: halt().map { .halt($0) }
    case 3: .finish
    default: nil
    }
  }

  fileprivate mutating func policy() -> BatchPolicy? {
    guard let size = text(.u16).flatMap({ BatchSize($0) }), let bake = smallCount(),
      let timeout = smallCount(),
      let failures = smallCount(), let nextChannel = optional({ $0.tag() })
    else { return nil }
    var policy = BatchPolicy(
      size: size, bake: .milliseconds(bake), timeout: .milliseconds(timeout), maximumFailures: failures)
    policy.nextChannel = nextChannel
    return policy
  }

  fileprivate mutating func cursor() -> BatchRollout.Cursor? {
    guard let batch = smallCount(), let batches = smallCount(), let machines = smallCount(),
      let places = optional({ $0.places() }), let isSecondPass = flag(), let lost = smallCount()
    else { return nil }
    var cursor = BatchRollout.Cursor()
    cursor.batch = batch
    cursor.batches = batches
    cursor.machines = machines
    cursor.places = places
    cursor.isSecondPass = isSecondPass
    cursor.lost = lost
    return cursor
  }

  private mutating func places() -> ClosedRange<UInt64>? {
    guard let first = u64(), let last = u64(), first <= last else { return nil }
    return first...last
  }

  fileprivate mutating func halt() -> BatchRollout.Halt? {
    guard let cause: BatchRollout.Halt.Cause = numbered(), let name = text(.u16),
      let detail = text(.u16),
      let failures = smallCount(), let switched = smallCount(),
      let session = optional({ $0.id(SessionID.self) })
    else { return nil }
    var halt = BatchRollout.Halt(cause, name: name, detail: detail)
    halt.failures = failures
    halt.switched = switched
    halt.session = session
    return halt
  }

  /// A number that fits 32 bits, so that no sum overflows.
  private mutating func smallCount() -> Int? { u64().flatMap { UInt32(exactly: $0) }.map { Int($0) } }
  fileprivate mutating func index() -> LogIndex? { u64().map { min(LogIndex($0), .maximum) } }
  fileprivate mutating func numbered<Case: NumberedCase>() -> Case? {
    u8().flatMap { Case(number: UInt32($0)) }
  }
}

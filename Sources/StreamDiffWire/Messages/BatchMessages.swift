import CStreamDiffProtos
import StreamDiffCore

extension BatchPolicy {
  init?(_ pointer: UnsafeMutablePointer<Streamdiff__V1__BatchPolicy>?) throws(WireError) {
    guard let message = pointer?.pointee else { return nil }
    guard let size = BatchSize(try ProtoCoding.string(message.size, "size")) else {
      throw WireError(.malformed, "the size of a batch is a count such as 2, or a share such as 25%")
    }
    self.init(size: size, bake: .milliseconds(message.bake_ms), maximumFailures: Int(message.max_failures))
    nextChannel = VersionTag(try ProtoCoding.string(message.next_channel, "next_channel"))
    if message.timeout_ms > 0 { timeout = .milliseconds(message.timeout_ms) }
  }

  func encoded(in arena: inout MessageArena) -> UnsafeMutablePointer<Streamdiff__V1__BatchPolicy> {
    arena.message(streamdiff__v1__batch_policy__init) { message, arena in
      message.size = arena.string(size.description)
      message.bake_ms = ProtoCoding.milliseconds(bake)
      message.timeout_ms = ProtoCoding.milliseconds(timeout)
      message.next_channel = arena.string(nextChannel?.description ?? "")
      message.max_failures = UInt32(clamping: maximumFailures)
    }
  }
}

extension BatchRollout {
  init?(_ pointer: UnsafeMutablePointer<Streamdiff__V1__BatchRollout>?) throws(WireError) {
    guard let message = pointer?.pointee else { return nil }
    guard let channel = VersionTag(try ProtoCoding.string(message.channel, "channel")),
      let root = try ProtoCoding.digest(message.root, "root"), let policy = try BatchPolicy(message.policy)
    else { throw WireError(.malformed, "a rollout lacks its channel, its root or its policy") }
    let note = VersionNote(
      session: SessionID(high: 0, low: 0), time: message.started_ms,
      writer: try ProtoCoding.string(message.writer, "writer"),
      message: try ProtoCoding.string(message.message, "message"))
    // In a phase of a later release, a machine stays where it is.
    self.init(
      Phase(number: message.phase.rawValue) ?? .halted, to: .init(version: message.version, root: root),
      on: channel,
      policy: policy, note: note, at: try ProtoCoding.index(message.id, "id"))
    phaseStart = try ProtoCoding.index(message.phase_start, "phase_start")
    revision = try ProtoCoding.index(message.revision, "revision")
    followsHalt = message.follows_halt != 0
    cursor.batch = Int(message.batch)
    cursor.batches = Int(message.batches)
    if let places = message.places?.pointee, places.first <= places.last {
      cursor.places = places.first...places.last
    }
    guard let fields = message.halt?.pointee else { return }
    halt = Halt(
      Halt.Cause(number: fields.cause.rawValue) ?? .failed, name: try ProtoCoding.string(fields.name, "name"),
      detail: try ProtoCoding.string(fields.detail, "detail"))
    halt?.failures = Int(fields.failures)
    halt?.switched = Int(fields.switched)
  }

  func encoded(in arena: inout MessageArena) -> UnsafeMutablePointer<Streamdiff__V1__BatchRollout> {
    arena.message(streamdiff__v1__batch_rollout__init, fill)
  }

  private func fill(_ message: inout Streamdiff__V1__BatchRollout, _ arena: inout MessageArena) {
    message.channel = arena.string(channel.description)
    message.version = content.version
    message.root = arena.bytes(content.root?.bytes ?? [])
    message.id = id.rawValue
    message.phase_start = phaseStart.rawValue
    message.revision = revision.rawValue
    message.phase = .init(rawValue: phase.number)
    message.policy = policy.encoded(in: &arena)
    message.batch = UInt32(clamping: cursor.batch)
    message.batches = UInt32(clamping: cursor.batches)
    message.follows_halt = followsHalt ? 1 : 0
    message.started_ms = note.time
    message.writer = arena.string(note.writer)
    message.message = arena.string(note.message)
    if let places = cursor.places {
      message.places = arena.message(streamdiff__v1__batch_rollout__places__init) { message, _ in
        message.first = places.lowerBound
        message.last = places.upperBound
      }
    }
    guard let halt else { return }
    message.halt = arena.message(streamdiff__v1__batch_rollout__halt__init) { message, arena in
      message.cause = .init(rawValue: halt.cause.number)
      message.name = arena.string(halt.name)
      message.detail = arena.string(halt.detail)
      message.failures = UInt32(clamping: halt.failures)
      message.switched = UInt32(clamping: halt.switched)
    }
  }
}

extension BatchProgress {
  init?(_ pointer: UnsafeMutablePointer<Streamdiff__V1__BatchProgress>?) throws(WireError) {
    guard let message = pointer?.pointee, let rollout = try BatchRollout(message.rollout) else { return nil }
    self.init(rollout)
    let all: [TurnReport.Standing: UInt32] = [
      .preparing: message.preparing, .ready: message.ready, .switching: message.switching,
      .baking: message.baking,
      .done: message.done, .failed: message.failed,
    ]
    counts = all.filter { $0.value > 0 }.mapValues { Int($0) }
  }

  func fill(_ message: inout Streamdiff__V1__BatchProgress, _ arena: inout MessageArena) {
    func count(_ standing: TurnReport.Standing) -> UInt32 { UInt32(clamping: counts[standing] ?? 0) }
    message.rollout = rollout.encoded(in: &arena)
    message.preparing = count(.preparing)
    message.ready = count(.ready)
    message.switching = count(.switching)
    message.baking = count(.baking)
    message.done = count(.done)
    message.failed = count(.failed)
  }
}

extension TurnReport {
  init?(_ pointer: UnsafeMutablePointer<Streamdiff__V1__MachineReport__Turn>?) throws(WireError) {
    guard let message = pointer?.pointee else { return nil }
    self.init(place: message.place)
    phaseStart = try ProtoCoding.index(message.phase_start, "phase_start")
    standing = Standing(number: message.standing.rawValue) ?? .switching
    reason = try ProtoCoding.reportText(message.reason, "reason", RolloutLimits.messageBytes)
    hasStarted = message.started != 0
    isAlreadyDown = message.service == STREAMDIFF__V1__MACHINE_REPORT__TURN__SERVICE__ALREADY_DOWN
  }

  func encoded(in arena: inout MessageArena) -> UnsafeMutablePointer<Streamdiff__V1__MachineReport__Turn> {
    arena.message(streamdiff__v1__machine_report__turn__init) { message, arena in
      message.place = place
      message.phase_start = phaseStart.rawValue
      message.standing = .init(rawValue: standing.number)
      message.reason = arena.string(reason)
      message.started = hasStarted ? 1 : 0
      message.service =
        isAlreadyDown
        ? STREAMDIFF__V1__MACHINE_REPORT__TURN__SERVICE__ALREADY_DOWN
        : STREAMDIFF__V1__MACHINE_REPORT__TURN__SERVICE__NOT_DOWN
    }
  }
}

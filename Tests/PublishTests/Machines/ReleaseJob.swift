import StreamDiffCore
import StreamDiffPublish

/// A command that runs against a `ReleaseServer`. It plays the part of the driver.
struct ReleaseJob {
  var machine: ReleaseMachine
  let content: ReleaseContent?
  let deletesAnyway: Bool
  /// Whether the machines try the version while the job waits.
  var waits = true
  private(set) var calls: [String] = []
  private(set) var stage: ReleaseMachine.Stage?
  private(set) var wasGuarded = false

  init(
    _ goal: ReleaseMachine.Goal, _ content: ReleaseContent? = nil, on channel: VersionTag = .stable,
    deletesAnyway: Bool = false, allowsWithdrawn: Bool = false
  ) {
    machine = ReleaseMachine(
      goal, on: channel, guardsDeletions: !deletesAnyway, allowsWithdrawn: allowsWithdrawn)
    self.content = content
    self.deletesAnyway = deletesAnyway
  }

  var outcome: ReleaseMachine.Outcome? {
    if case .finish(let outcome) = machine.action { outcome } else { nil }
  }
  var nextCall: String { Mirror(reflecting: machine.action).children.first?.label ?? "" }

  mutating func run(on server: inout ReleaseServer, until call: String = "finish") {
    while nextCall != call, outcome == nil { machine.step(perform(on: &server)) }
  }

  mutating func perform(on server: inout ReleaseServer) -> ReleaseMachine.Event {
    calls.append(nextCall)
    do { return try answer(on: &server) } catch { return .failed(.rejected) }
  }

  private mutating func answer(on server: inout ReleaseServer) throws -> ReleaseMachine.Event {
    switch machine.action {
    case .read(let channels, let withReports):
      return .read(channels.map(server.position), reports: withReports ? server.status() : nil)
    case .survey(let channel): return .surveyed(list(channel, on: server))
    case .push(let baseline): return push(content!, against: baseline, to: &server)
    case .compare(let old, let new):
      guard server.retains(old.number), server.retains(new.number) else { return .failed(.rejected) }
      wasGuarded = !server.contents[new.number]!.passesGuard(over: server.contents[old.number])
      if wasGuarded { return .failed(.rejected) }
    case .tag(let tag, let version): try server.tag(version, as: tag)
    case .untag(let tag): server.untag(tag)
    case .move(let move):
      try server.move(
        move.channel, to: move.kind == .rollback ? nil : move.version, if: move.condition,
        readAt: move.readIndex,
        isSkipping: move.kind == .skippingRollback)
      return .moved(server.position(of: move.channel))
    case .readNaming(let channel): return .named(Lineage(naming: server.naming(of: channel)))
    case .renew(let mark):
      server.untag(mark.tag)
      try server.move(mark.tag, to: mark.subject)
    case .wait(let stage, let goal):
      self.stage = stage
      guard waits || goal == .canaries else { return .waited(nil, hasChannelMoved: false) }
      server.settle()
      let gate = RolloutGate(goal, awaiting: .init(stage.version), list(stage.channel, on: server))
      return .waited(gate, hasChannelMoved: server.version(of: stage.channel) != stage.version.number)
    case .retry, .awaitFleet, .awaitReturn, .watch, .finish: break
    }
    return .done
  }

  private mutating func push(
    _ content: ReleaseContent, against baseline: Baseline, to server: inout ReleaseServer
  )
    -> ReleaseMachine.Event
  {
    if baseline.admittedRoots?.contains(content.root) == false { return .failed(.fatal) }
    if let old = baseline.version {
      guard server.retains(old.number) else { return .failed(.rejected) }
      wasGuarded = !deletesAnyway && !content.passesGuard(over: server.contents[old.number])
      if wasGuarded { return .failed(.fatal) }
    }
    let number = baseline.substitutes.first { $0.root == content.root }?.number ?? server.push(content)
    return .pushed(.init(number: number, root: content.root))
  }

  private func list(_ channel: VersionTag, on server: ReleaseServer) -> RolloutStatus {
    server.status(
      RolloutGate.query(for: .connected, awaiting: .init(version: 0, root: nil), on: channel.description))
  }
}

import StreamDiffCore
import StreamDiffPublish

/// Interleaves two pipelines, an operator who rolls back, and the machines of two channels. It judges each move by what has
/// really happened, not by what the job has read.
struct ReleaseSimulation {
  struct Violation: Error, CustomStringConvertible { let description: String }

  private struct Running {
    var job: ReleaseJob
    /// The server at the job's first and latest read.
    var first: ReleaseServer?
    var latest: ReleaseServer?
    var hadFault = false
  }

  private static let channels: [VersionTag] = [.stable, .canary]

  private(set) var seen: Set<String> = []
  private var random: SplitMix64
  private var server = ReleaseServer()
  private var jobs: [Running?] = [nil, nil, nil]
  private var builds = [ReleaseContent(id: 0)]
  /// For each channel, the newest version that a publisher has seen most machines run.
  private var lastGood: [VersionTag: UInt64] = [:]
  private var withdrawn: [VersionTag: Set<UInt64>] = [:]
  private var provenByCanaries: Set<Digest> = []
  /// Channels whose marks cannot be exact: one could not be set, or two jobs have written it.
  private var inexact: Set<VersionTag> = []

  init(seed: UInt64) throws {
    random = SplitMix64(seed: seed)
    server.keep = [1, 2, 10][Int(seed % 3)]
    server.push(builds[0])
    for channel in Self.channels {
      try server.move(channel, to: 1)
      server.addMachines(channel == .stable ? 3 : 1, on: channel)
    }
    server.settle()
  }

  mutating func run(steps: Int) throws {
    for _ in 0..<steps {
      // Bursts let one job finish while another is between two calls.
      let slot = Int.random(in: 0..<jobs.count, using: &random)
      for _ in 0..<(chance(4) ? 6 : 1) { try step(slot) }
      if chance(4) { server.deploy(on: Int.random(in: server.machines.indices, using: &random)) }
      if chance(40) { server.restore() }
      if chance(40) { try publishWithOldClient() }
    }
    for _ in 0..<3 {
      var job = ReleaseJob(.publish(via: .canary), newBuild())
      job.run(on: &server)
      try require(
        server.content(of: .stable) == job.content, "a release without faults ends with \(job.machine.action)"
      )
    }
    try require(server.marks.isEmpty, "\(server.marks) outlive three good releases")
  }

  // MARK: Jobs

  private mutating func newBuild(isBroken: Bool = false, isPartial: Bool = false) -> ReleaseContent {
    builds.append(ReleaseContent(id: UInt64(builds.count), isBroken: isBroken, isPartial: isPartial))
    return builds[builds.count - 1]
  }

  private mutating func newJob(isRollback: Bool) -> ReleaseJob {
    let channel: VersionTag = chance(4) ? .canary : .stable
    if isRollback { return ReleaseJob(.rollback(to: nil, condition: .any), on: channel) }
    if chance(5) {
      let approved: UInt64? = chance(4) ? server.version(of: .canary) : nil
      return ReleaseJob(.promote(from: .canary, approved: approved), allowsWithdrawn: approved != nil)
    }
    let content =
      chance(3)
      ? builds.suffix(3).randomElement(using: &random)! : newBuild(isBroken: chance(3), isPartial: chance(3))
    let via: VersionTag? = channel == .stable && chance(4) ? .canary : nil
    var job = ReleaseJob(.publish(via: via), content, on: channel, deletesAnyway: chance(2))
    job.waits = chance(2)
    return job
  }

  private mutating func step(_ slot: Int) throws {
    guard var running = jobs[slot].take() else {
      if slot > 0 || chance(8) { jobs[slot] = Running(job: newJob(isRollback: slot == 0)) }
      return
    }
    let action = running.job.machine.action
    let call = running.job.nextCall
    var event = ReleaseMachine.Event.failed(.unknown)
    let before = server
    if chance(40) {
      seen.insert("lost request: \(call)")
      running.hadFault = true
    } else {
      event = running.job.perform(on: &server)
    }
    try judge(action, event, of: &running, before: before)
    if chance(30) {
      seen.insert("kill: \(call)")
      return
    }
    if chance(30) {
      seen.insert("lost answer: \(call)")
      running.hadFault = true
      event = .failed(.unknown)
    }
    running.job.machine.step(event)
    guard let outcome = running.job.outcome else { return jobs[slot] = running }
    try require(
      outcome != .failed || running.hadFault || running.job.wasGuarded,
      "\(running.job.calls) fails without a fault")
    if case .refused(let refusal) = outcome { seen.insert(String("\(refusal)".prefix { $0 != "(" })) }
  }

  /// Such a client knows no marks, so the channel's mark must stop applying.
  private mutating func publishWithOldClient() throws {
    guard server.mostRun(server.version(of: .stable)!, on: .stable) else { return }
    lastGood[.stable] = server.version(of: .stable)
    try server.move(.stable, to: server.push(newBuild()))
  }

  // MARK: Invariants

  private mutating func judge(
    _ action: ReleaseMachine.Action, _ event: ReleaseMachine.Event, of running: inout Running,
    before: ReleaseServer
  ) throws {
    let job = running.job
    provenByCanaries.formUnion(server.machines.suffix(1).compactMap(\.report.running?.root))
    switch (action, event) {
    case (.read, .read):
      running.first = running.first ?? server
      running.latest = server
    case (.push, .pushed) where job.machine.goal.canaries == nil && !job.calls.contains("renew"):
      let isEqual = running.latest?.content(of: job.machine.target) == job.content
      try require(!isEqual || server.contents == before.contents, "equal content has made a version")
    case (.tag(let tag, _), _), (.untag(let tag), _):
      let channel: VersionTag = tag.description.hasPrefix("stable") ? .stable : .canary
      if case .failed = event { inexact.insert(channel) }
      let isLate = ChannelMark(tag.description)?.subject == server.version(of: channel)
      if isLate, running.latest?.version(of: channel) != server.version(of: channel) {
        inexact.insert(channel)
      }
    case (.move(let move), .moved):
      if move.kind == .ordinary {
        try judge(release: move, of: running, before: before)
      } else {
        try judge(rollback: move, of: running, before: before)
      }
    case (.wait(let stage, _), .waited):
      seen.insert(String("\(stage.change)".prefix { $0 != "(" }))
      let hasMoved = moves(of: stage.channel, since: running.first, in: server).contains {
        $0.to.rawValue == stage.version.number
      }
      try require(stage.change != .moved || hasMoved, "a job reports a move that has not happened")
    default: break
    }
    for (channel, number) in lastGood where !inexact.contains(channel) {
      try require(server.retains(number), "v\(number), the last good version of \(channel), is forgotten")
    }
  }

  private mutating func judge(release move: ReleaseMachine.Move, of running: Running, before: ReleaseServer)
    throws
  {
    let job = running.job
    let channel = move.channel
    let content = server.contents[move.version]!
    try require(move.version > before.version(of: channel)!, "a publisher moves \(channel) down")
    try require(job.content ?? content == content, "a job publishes another job's content")
    let meanwhile = moves(of: channel, since: running.first, in: before)
    try require(!meanwhile.contains { $0.to < $0.from! }, "a running job undoes a rollback")
    if channel == job.machine.target {
      try require(
        job.deletesAnyway || content.passesGuard(over: before.content(of: channel)),
        "a release avoids the guard")
    }
    if channel == job.machine.target, job.machine.goal.canaries != nil {
      try require(
        provenByCanaries.contains(content.root) && meanwhile.isEmpty, "a promotion skips its checks")
    }
    let wasWithdrawn = withdrawn[channel]?.remove(move.version) != nil
    if wasWithdrawn, case .promote(_, nil) = job.machine.goal {
      let since = before.moves[channel]!.reversed().prefix { $0.to.rawValue != move.version }
      try require(
        since.contains { server.contents[$0.to.rawValue] == content }, "a withdrawn version is promoted")
    }
    let standing = before.moves[channel]!.map(\.to.rawValue).filter {
      withdrawn[channel]?.contains($0) != true
    }
    let run = standing.filter {
      $0 < move.version && running.latest!.retains($0) && running.latest!.mostRun($0, on: channel)
    }
    if let newest = run.max() { lastGood[channel] = max(newest, lastGood[channel] ?? 0) }
  }

  private mutating func judge(rollback move: ReleaseMachine.Move, of running: Running, before: ReleaseServer)
    throws
  {
    let channel = move.channel
    let content = server.contents[move.version]!
    let last = running.latest!.moves[channel]!.last!
    try require(server.version(of: channel) == move.version, "the server has chosen another version")
    try require(last.to > last.from!, "a second rollback goes further")
    try require(content != running.first!.content(of: channel), "a rollback changes nothing")
    try require(withdrawn[channel]?.contains(move.version) != true, "a rollback leads to a withdrawn version")
    let passed = before.moves[channel]!.map(\.to.rawValue).filter { $0 > move.version }
    let isUndisturbed = running.first!.version(of: channel) == before.version(of: channel)
    if !inexact.contains(channel) {
      try require(!content.isBroken, "a rollback leads to a failed version")
      if let good = lastGood[channel], isUndisturbed, server.contents[good] != before.content(of: channel) {
        try require(move.version >= good, "a rollback to v\(move.version) passes the good v\(good)")
      }
    }
    // The marks do not reach behind a rollback that has passed a good version.
    if move.version < lastGood[channel] ?? 0 { inexact.insert(channel) }
    seen.insert("\(move.kind)")
    withdrawn[channel, default: []].formUnion(passed)
    lastGood[channel] = move.version
  }

  private func moves(of channel: VersionTag, since earlier: ReleaseServer?, in later: ReleaseServer)
    -> [TagMove]
  {
    Array(later.moves[channel]!.dropFirst(earlier!.moves[channel]!.count))
  }

  private mutating func chance(_ count: Int) -> Bool { Int.random(in: 0..<count, using: &random) == 0 }

  private func require(_ condition: Bool, _ violation: @autoclosure () -> String) throws {
    guard !condition else { return }
    let history = Self.channels.map { channel in
      let steps = server.moves[channel]!.suffix(8).map { move in
        let content = server.contents[move.to.rawValue]!
        return "\(move.to)=\(content.id)\(content.isBroken ? "!" : "")"
      }
      return "\(channel): \(steps.joined(separator: " "))"
    }
    throw Violation(description: ([violation()] + history + server.marks).joined(separator: "; "))
  }
}

import StreamDiffCore
@testable import CoreSupport
import StreamDiffDeploy

/// The rules: a service that `--exec` has left stopped waits for nothing but a switch that comes at once. A service that runs is
/// not given up without the source's word.
extension DeploymentSimulation {
  struct Service {
    /// Whether `--exec` was ended halfway, and has had no result since.
    var isStopped = false
    /// Whether a newer version has ended it.
    var wasCutShort = false
    var hasRunInRound = false

    mutating func note(_ end: Machine.Event) {
      wasCutShort = if case .commandInterrupted = end { true } else { false }
      isStopped = wasCutShort
      hasRunInRound = true
    }
  }

  /// Lets `--exec` hang until the next release ends it, or its timeout.
  mutating func hang() -> Machine.Event? {
    if service.wasCutShort, machine.target.content != disk.current?.offer.content {
      seen.insert(.execResumed)
    }
    guard chance(15) else { return nil }
    guard machine.settings.follows, chance(70) else {
      time += 600
      return .commandFailed("killed after 10m")
    }
    time += 20
    server.publish(at: time)
    return .commandInterrupted("ended")
  }

  /// Lets a download or a check take five minutes, unless the machine stops it earlier.
  mutating func takeLong() throws -> Machine.Event? {
    let isNew = machine.target.content?.root != disk.current?.offer.content.root
    guard isNew, chance(service.isStopped ? 25 : 3) else { return nil }
    guard let limit = machine.timeLimit else {
      try require(!isServiceStopped, "a stopped service waits for a slow version")
      time += 300
      return nil
    }
    try require(commands.isExecOwed, "a slow version is stopped although the service runs")
    seen.insert(.slowTarget)
    time += Int(limit.seconds)
    return .overdue
  }

  mutating func judgeOverdue() throws {
    guard machine.action != .discard else { return }
    let goesBack = machine.action == .goBack(.link)
    if service.wasCutShort, hasOtherGoodTree {
      try require(goesBack, "a command that hangs can hold a slow fix back")
    }
    service.wasCutShort = false
    let running = disk.current?.offer.content
    if goesBack { onSave.append { $0.rejected = running } }
  }

  /// Runs before each action.
  func judgeService() throws {
    guard isServiceStopped, !service.hasRunInRound else { return }
    switch machine.action {
    case .finish(.withdrawn): break
    case .delay: try require(false, "a stopped service waits for --spread")
    case .finish: try require(false, "the round leaves the service stopped")
    default: break
    }
  }

  /// A rejected version gets no command, because the machine is on its way back from it.
  private var isServiceStopped: Bool {
    service.isStopped && commands.isExecOwed && disk.current?.offer.content.root != rejected?.root
  }

  // MARK: Lost answers

  mutating func isAnswered(_ question: Machine.Action) -> Bool {
    if question == .confirmAgain { seen.insert(.askedAgain) }
    isConfirmed = !chance(question == .confirm ? 15 : 50)
    return isConfirmed
  }

  func judgeSilence() throws {
    if isFollowerServing {
      try require(machine.action == .confirmAgain, "the machine does not ask on a new connection")
    } else {
      try require(machine.action == .switchTree, "a machine without a service waits for an answer")
    }
  }

  mutating func judgeConsent() throws {
    guard !isConfirmed else { return }
    try require(!isFollowerServing, "a good version is replaced without an answer")
    seen.insert(.unconfirmedSwitch)
  }

  private var isFollowerServing: Bool {
    machine.settings.follows && disk.current != nil && !commands.isExecOwed
  }
}

import StreamDiffCore
@testable import CoreSupport
import StreamDiffPublish

/// The channel `stable` on the real state machine. It starts at v1.
struct BatchGroup {
  var state: VersionedState
  private(set) var versions: [VersionRecord] = []
  private(set) var rollout: BatchRollout?

  init() throws {
    state = try VersionedState()
    try state.apply(.featureLevel(.batches))
    try move(to: push())
    try apply(.keep(1))
  }

  var named: MachineReport.Content {
    let record = versions.version(.tag(.stable))!
    return .init(version: record.number.rawValue, root: record.root)
  }

  var view: ChannelView { ChannelView(naming: named, rollout: rollout) }

  var listed: [VersionLog.Version] {
    versions.reversed().map { record in
      var version = VersionLog.Version(number: record.number.rawValue, root: record.root)
      version.tags = record.tags.map(\.description)
      version.formerTags = record.formerTags.map(\.description)
      return version
    }
  }

  var position: ChannelPosition {
    get throws {
      var log = VersionLog()
      log.versions = listed
      log.moves = try state.base.store.moves(of: .stable, in: state.history!).reversed().map(
        VersionLog.Move.init)
      log.rollout = rollout
      return ChannelPosition(of: .stable, in: log)
    }
  }

  func retains(_ number: UInt64) -> Bool { versions.contains { $0.number.rawValue == number } }

  func status(of reports: [HeldReport]) -> RolloutStatus {
    var query = RolloutQuery()
    query.listsAll = true
    return RolloutStatus(
      reports, versions: listed, query, rollouts: rollout.map { [$0] } ?? [])
  }

  mutating func push() throws -> UInt64 {
    let number = (versions.last?.number.rawValue ?? 0) + 1
    try state.push([[1]: [UInt8](littleEndian: number)])
    try read()
    return number
  }

  /// - Parameter number: `nil` for a rollback.
  func change(to number: UInt64?) -> TagChange {
    TagChange(.stable, to: number.map { .number(VersionNumber($0)) }, note: state.note())
  }

  @discardableResult
  mutating func move(to number: UInt64?) throws -> VersionRefusal? { try apply(.move(change(to: number))) }

  @discardableResult
  mutating func release(_ number: UInt64, _ policy: BatchPolicy) throws -> VersionRefusal? {
    try apply(.batches(BatchChange(.release(change(to: number), policy))))
  }

  @discardableResult
  mutating func rollBack(to number: UInt64?, _ policy: BatchPolicy) throws -> VersionRefusal? {
    try apply(.batches(BatchChange(.rollBack(change(to: number), policy))))
  }

  mutating func perform(_ request: ReleaseMachine.Move) throws {
    switch request.pacing {
    case let pacing? where pacing.movesFirst:
      try rollBack(to: request.version, pacing.policy)
      // The server starts a halted return again in this way.
      if let rollout, rollout.hasHaltedReturn, let halt = rollout.halt { try take(.halt(halt)) }
    case let pacing?: try release(request.version, pacing.policy)
    case nil: try move(to: request.kind == .rollback ? nil : request.version)
    }
  }

  mutating func take(_ step: BatchStep, at revision: LogIndex? = nil) throws {
    try apply(.batches(BatchChange(.step(.stable, revision: revision ?? rollout!.revision, step, time: 0))))
  }

  @discardableResult
  mutating func apply(_ action: VersionCommand.Action) throws -> VersionRefusal? {
    let refusal = try state.apply(action).versionRefusal
    try read()
    return refusal
  }

  private mutating func read() throws {
    versions = try state.versions()
    rollout = try state.base.store.rollouts(in: state.history!, at: state.base.index).first
  }
}

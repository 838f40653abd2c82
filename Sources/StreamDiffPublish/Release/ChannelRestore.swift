package import StreamDiffCore

/// Brings channels back from a backup, with one release for each. It makes every check before the first of them.
///
/// It merges each channel's withdrawals into the ledger. It copies no marks, moves or rollouts, because they describe
/// version numbers that the new versions do not have.
///
/// Content counts as withdrawn if the channel's moves show a rollback past it, or if the channel was removed and
/// created again after the backup, and has not named it since. The deletion guard judges a missing channel only if the
/// keyspace retains none of the backup's versions, because the channels of one backup need not resemble each other.
package struct ChannelRestore {
  /// The release of one channel.
  package struct Step: Sendable {
    package let target: ChannelReference
    package fileprivate(set) var source: ReleaseSource
    fileprivate var options: ReleaseOptions
    fileprivate let root: Digest
    /// Whether the channel has other content now.
    fileprivate let moves: Bool
    /// What the backup knows of the channel and its content.
    fileprivate let ledger: ReleaseLedger
  }

  /// Words the advice to repeat the restore for only one channel, or with further flags.
  package typealias Advice = @Sendable (_ channel: VersionTag?, _ flags: [String]) -> String

  /// The last read of channels. Each read lists all versions, so consecutive releases that have nothing to move share one.
  private final class Reading {
    var steps: [Step] = []
    var positions: [ChannelPosition] = []
    var expiry: ContinuousClock.Instant = .now
  }

  /// For how long a `Reading` serves, unless the restore itself changes a channel.
  private static let readingLifetime: Duration = .seconds(5)
  /// How many removed channels a message names.
  private static let namedChannels: Int = 5

  private let backup: any ChannelBackup
  private let server: ServerChannels
  private let observer: any TransferObserver
  private let advice: Advice
  private let reading: Reading = Reading()

  package init(
    from backup: any ChannelBackup, to keyspace: KeyspaceName, on client: StreamDiffClient,
    observer: any TransferObserver, advice: @escaping Advice
  ) {
    self.backup = backup
    self.observer = observer
    self.advice = advice
    server = ServerChannels(client: client, keyspace: keyspace)
  }

  /// Fails unless the client may move the keyspace's channels. Call it before a backup is read, which may take long.
  package static func checkRole(of client: StreamDiffClient, toMove channel: ChannelReference) async throws {
    try await client.open()
    try await ServerChannels(client: client, keyspace: channel.keyspace).checkRole(toMove: channel.channel)
  }

  // MARK: Checks

  /// - Parameter alternative: says what restores a keyspace without channels.
  package func steps(
    for scope: RestorePlan.Scope, _ options: ReleaseOptions,
    isDryRun: Bool, orElse alternative: String
  ) async throws -> [Step] {
    let history: TaggedHistory = try backup.wholeHistory(orElse: alternative)
    guard !history.channels.isEmpty else { throw backup.refusal(ofNoChannel: alternative) }
    if case .channel(let name) = scope { _ = try backup.channel(name) }
    backup.warnings.forEach(observer.warn)
    try await server.client.open()
    let live: VersionLog? = try await liveLog()
    let plan: RestorePlan = try checkedPlan(of: history, scope, over: live ?? VersionLog())
    let positions = try await server.versions.positions(of: plan.channels.map(\.name))
    for position in positions { try check(position, allowing: options.allowed, in: plan) }

    // The channels of one backup need not resemble each other, so a restore that is repeated after a kill must not judge
    // them by what it has published.
    let retained = Set(live?.versions.map(\.root) ?? [])
    let guardsNewChannels: Bool =
      live != nil && !history.channels.contains { retained.contains($0.version.root) }
    let contents = try await backup.sources(of: plan.channels.map(\.version), observer: observer)
    var steps: [Step] = []
    for (channel, content) in zip(plan.channels, contents) {
      let current: VersionLog.Version? = positions.first { $0.channel == channel.name }?.current
      var step = step(for: channel, of: history, replacing: current, options)
      step.source.backup = content
      step.source.isDryRun = isDryRun
      if current == nil, !guardsNewChannels { step.options.deletesAnyway = true }
      // The first release makes its own checks before it changes anything, unless a revert precedes it.
      let followsChange: Bool = !steps.isEmpty || live?.revertTarget(for: step.root) != nil
      if !isDryRun, followsChange, step.moves {
        try await rehearse(step, in: plan)
        // A new channel has passed the guard against the former content, which the releases before it replace.
        if current == nil { step.options.deletesAnyway = true }
      }
      steps.append(step)
    }
    reading.steps = steps
    return steps
  }

  /// Whether a restore of the standing channels has anything to do.
  func movesChannels() async throws -> Bool {
    guard let history = backup.history else { return false }
    let live: VersionLog = try await liveLog() ?? VersionLog()
    return RestorePlan(of: history, .standing, over: live).channels.contains {
      ChannelPosition(of: $0.name, in: live).current?.root != $0.version.root
    }
  }

  /// - Returns: `nil` if the keyspace does not exist.
  private func liveLog() async throws -> VersionLog? {
    do { return try await server.versions.log() } catch {
      if error.isNotVersioned { return VersionLog() }
      guard error.missingKeyspace != nil else { throw error }
      return nil
    }
  }

  private func checkedPlan(
    of history: TaggedHistory, _ scope: RestorePlan.Scope, over live: VersionLog
  ) throws -> RestorePlan {
    // No channel of the backup was removed from a keyspace of another name.
    let isCopy: Bool = backup.keyspace != server.keyspace
    let plan = RestorePlan(of: history, scope == .standing && isCopy ? .all : scope, over: live)
    if !plan.removed.isEmpty {
      let names: String = plan.removed.prefix(Self.namedChannels).map(\.description).joined(separator: ", ")
      let others: Int = plan.removed.count - Self.namedChannels
      let note: String =
        "these channels were removed since \(backup.name), and stay so: \(names)"
        + (others > 0 ? " and \(others) more" : "") + "; to revive them, \(advice(nil, ["--all-channels"]))"
      guard !plan.channels.isEmpty else { throw ClientFailure(.refused, "nothing was restored; \(note)") }
      observer.warn(note)
    }
    guard let limit = plan.exceededLimit else { return plan }
    let fitsAlone: Bool = RestorePlan(of: history, .channel(.stable), over: live).exceededLimit == nil
    let problem: String =
      limit == .heldVersions ? limit.problem : "a version would have more than \(limit.maximum) tags"
    throw ClientFailure(
      .refused,
      "nothing was restored, because \(problem), now or at the next release; remove channels that nobody uses"
        + (fitsAlone ? wayToStable(in: plan) : ""))
  }

  private func check(_ position: ChannelPosition, allowing allowed: Set<Danger>, in plan: RestorePlan)
    throws
  {
    let version: VersionRecord = try backup.channel(position.channel).version
    let subject = "\(version.number) of \(backup.name)"
    guard !version.hasUnfinishedPush else {
      throw ClientFailure(
        .refused,
        "channel \(position.channel) names \(subject), which holds an unfinished push: restore the other channels by their names"
      )
    }
    guard !allowed.contains(.withdrawn),
      let move = position.withdrawal(ofBackedUp: version, at: backup.time)
    else { return }
    throw ClientFailure(
      .refused,
      "the content of \(subject) was withdrawn from \(position.channel) \(move.attribution), so nothing was restored; "
        + "\(advice(nil, ["--allow", Danger.withdrawn.rawValue])) to restore it anyway"
        + (position.channel == .stable ? "" : wayToStable(in: plan)))
  }

  /// The end of a refusal that `stable` has not caused.
  private func wayToStable(in plan: RestorePlan) -> String {
    guard plan.channels.count > 1, plan.channels[0].name == .stable else { return "" }
    return "; to restore only stable, \(advice(.stable, []))"
  }

  private func step(
    for channel: TaggedHistory.Channel, of history: TaggedHistory, replacing current: VersionLog.Version?,
    _ options: ReleaseOptions
  ) -> Step {
    let root: Digest = channel.version.root
    var options = options
    var message: String = options.message ?? "restored \(channel.version.number) from \(backup.name)"
    if let stable = history.channels.first(where: { $0.name == .stable })?.version,
      channel.version.number < stable.number, root != stable.root
    {
      message = VersionNote.fitting(message: RestorePlan.olderMark + message) { _ in }
    }
    options.message = message
    var ledger = ReleaseLedger()
    for withdrawal in history.ledger.withdrawals where withdrawal.channel == channel.name {
      if withdrawal.root != root { ledger.add(withdrawal) }
    }
    ledger.setKeptBack(history.ledger.keptBack(by: root), by: root)
    ledger.wasStableRemoved = history.defaultVersion == .removed
    return Step(
      target: ChannelReference(channel.name, of: server.keyspace),
      source: ReleaseSource("\(channel.version.number) of \(backup.name)"), options: options, root: root,
      moves: current?.root != root, ledger: ledger)
  }

  private func rehearse(_ step: Step, in plan: RestorePlan) async throws {
    guard !step.options.deletesAnyway || step.options.batches != nil else { return }
    var trial = step
    trial.source.isDryRun = true
    guard let failure = await release(trial).failure else { return }
    let channel: VersionTag = step.target.channel
    throw failure.preceded(by: "nothing was restored; on channel \(channel), ")
      .adding(hint: channel == .stable ? "" : wayToStable(in: plan))
  }

  // MARK: Releases

  package func run(_ step: Step) async -> ReleaseRecord {
    guard !step.source.isDryRun else { return await release(step) }
    if step.moves, let retained = try? await liveLog()?.revertTarget(for: step.root) {
      await server.versions.revertBeforePush(to: retained, message: step.options.message, observer: observer)
    }
    var record: ReleaseRecord = await release(step)
    guard record.pushed?.version != nil else { return record }
    // An interrupt during the wait for the machines must not lose the withdrawals.
    let amendment = Task { [server] in try await server.versions.amend(by: step.ledger) }
    switch await amendment.result {
    case .success(let isStored):
      guard !isStored, !step.ledger.withdrawals.isEmpty else { break }
      observer.warn(
        "warning: the group could not store what \(backup.name) had withdrawn from \(step.target.channel): "
          + "repeat this command when all members run and their disks have room")
    case .failure(let error):
      let problem =
        "\(step.target.channel) lacks the withdrawals of \(backup.name), so run this command again: "
      record.failure = record.failure ?? ClientFailure(error).preceded(by: problem)
    }
    return record
  }

  private func release(_ step: Step) async -> ReleaseRecord {
    var driver: ReleaseDriver = ReleaseDriver(
      .publish(via: nil), on: step.target, source: step.source, options: step.options, client: server.client,
      observer: observer)
    driver.unchangedPosition = await unchangedPosition(for: step)
    let record: ReleaseRecord = await driver.run()
    if record.target?.stage.change != .unchanged, !step.source.isDryRun { reading.expiry = .now }
    return record
  }

  /// A channel with the right content still gets its release, which repairs damage, ends holds and waits for the machines.
  private func unchangedPosition(for step: Step) async -> ChannelPosition? {
    guard !step.moves else { return nil }
    if .now >= reading.expiry {
      let rest: ArraySlice<Step> = reading.steps.drop { $0.target.channel != step.target.channel }
      // The release reports the failure of its own read.
      guard
        let positions = try? await server.versions.positions(
          of: rest.prefix { !$0.moves }.map(\.target.channel), findsDeployFiles: true)
      else { return nil }
      (reading.positions, reading.expiry) = (positions, .now + Self.readingLifetime)
    }
    return reading.positions.first {
      $0.channel == step.target.channel && $0.current?.root == step.root && $0.rollout == nil
    }
  }

  // MARK: Without stable

  /// The backup's newest version, if readers get the newest one. It must follow the channels, whose releases replace it.
  /// - Throws: the refusal of the deletion guard.
  package func newestForReaders(_ options: ReleaseOptions) async throws -> TransferLocation? {
    guard let history = backup.history, history.defaultVersion == .newest else { return nil }
    let live: VersionLog? = try await liveLog()
    guard live?.defaultVersion ?? .newest == .newest else { return nil }
    let content = try await backup.sources(of: [history.head], observer: observer)[0]
    let source = TransferLocation.backup(content, name: "\(history.head.number) of \(backup.name)")
    // A tagged version passes the guard of its channel, and an interrupted restore has left one of the backup's versions.
    let isKnown: Bool = history.versions.contains { $0.root == live?.head?.root }
    guard live != nil, !options.deletesAnyway, history.head.tags.isEmpty, !isKnown else { return source }
    let plan = try await server.client.push(
      source, to: server.keyspace, options: PushOptions(isDryRun: true), observer: observer)
    if let refusal = plan.refusal {
      throw refusal.preceded(by: "nothing was restored; in the newest version, ")
    }
    return source
  }

  package func publish(newest source: TransferLocation, message: String?) async throws {
    var options = PushOptions(deletions: .allowed)
    options.isAtomic = true
    options.message = message ?? "restored \(source.name)"
    let result = try await server.client.push(
      source, to: server.keyspace, options: options, observer: observer)
    guard result.isComplete, let version = result.version else {
      throw ClientFailure(.failed, "\(source.name) has not arrived whole: run this command again")
    }
    if version.isNew { observer.warn("published \(source.name) as v\(version.number), the newest version") }
  }
}

extension KeyspaceVersions {
  /// Has the server publish retained content again, so that the push of that content finds nothing to send.
  /// - Returns: whether that has added a version. After a failure, such as damage in that version, the push does the work.
  @discardableResult
  func revertBeforePush(to version: VersionLog.Version, message: String?, observer: any TransferObserver)
    async
    -> Bool
  {
    let text: String = VersionNote.fitting(message: message ?? "") { _ in }
    do { return try await publish(version.name, ifRoot: nil, message: text).isNew } catch {
      guard !Task.isCancelled, !error.isChangeDenied else { return false }
      observer.warn(
        "the server could not revert to \(version.name), so its content is pushed: \(error.detail)")
      return false
    }
  }
}

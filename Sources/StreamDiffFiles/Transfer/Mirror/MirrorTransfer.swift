import StreamDiffCore
import StreamDiffWire

/// Copies one subject. It connects the source to the target, and again after each failure that another attempt may cure.
struct MirrorTransfer {
  /// Failed attempts in a row after which a single copy gives up.
  private static let attempts = 5
  /// Unpublished rounds in a row that cause a warning.
  private static let quietRounds = 3

  private let subject: MirrorPlan.Subject
  private let link: MirrorLink
  /// Whether the rounds go on until `MirrorLink.State.yields` is set.
  private let follows: Bool
  private let deletions: MirrorDeletions?
  private let loop: FollowLoop
  private var start: MirrorMessage.Start
  /// The source index that the target last reported.
  private var position = LogIndex.zero
  private var failures = 0
  private var unpublishedRounds = 0

  private var options: MirrorOptions { link.options }
  private var target: StreamDiffClient { link.target }
  private var meter: SyncMeter { link.meter }

  init(_ subject: MirrorPlan.Subject, over link: MirrorLink, follows: Bool, deletions: MirrorDeletions?) {
    self.subject = subject
    self.link = link
    self.follows = follows
    self.deletions = deletions
    let state = link.state.withLock { $0 }
    loop = FollowLoop(.mirror, pauses: .reconnect, warn: link.options.onWarning)
    loop.policy.hasStarted = state.hasAttached
    start = MirrorMessage.Start(link.keyspace, client: link.client)
    start.resumes = state.hasAttached
    start.deletesAnyway = link.options.deletesAnyway
    start.acceptsLoss = state.mayLose.contains(subject)
    start.carriesDeadlines = true
    start.channel = subject.channel
    start.counts = deletions != nil
  }

  mutating func run() async throws -> MirrorResult {
    var result: MirrorResult?
    var acknowledgements = meter.appliedOperations.value
    try await loop.run {
      result = try await attempt()
      return .last
    } classify: { error in
      guard let failure = error as? ClientFailure else { throw error }
      // A first copy that the guard refuses may have had the wrong target, which must not stay read-only.
      if failure.reason == .tooManyDeletions, position == .zero { try await undoAttach() }
      if exchange(&acknowledgements, with: meter.appliedOperations.value) < acknowledgements {
        failures = 0
        loop.policy.pauses.reset()
      }
      failures += 1
      guard follows || failures < Self.attempts else { throw failure }
      return failure
    }
    guard let result else { preconditionFailure("the last round has a result") }
    return result
  }

  private mutating func attempt() async throws -> MirrorResult {
    let mismatches = loop.policy.attempts[.mismatch] ?? 0
    start.compares = mismatches > 0
    start.settings = options.requestedSettings
    if mismatches > 1 {
      start.settings.removeAll { $0.name == Tunable.delta.rawValue }
      start.settings.append(Setting(name: Tunable.delta.rawValue, value: "never"))
    }
    let relay = try await MirrorRelay(
      start, from: link.source, to: target, meter: meter, deletions: deletions,
      isAtomic: subject != .newest(isAtomic: false))
    (start.resumes, loop.policy.hasStarted) = (true, true)
    link.state.withLock { $0.hasAttached = true }
    position = relay.position
    guard let attached = relay.attached else {
      if position == .zero { _ = try await target.detach(start) }
      throw ClientFailure(.refused, MirrorMessage.refusal(ofOutdated: "the target"))
    }
    if start.acceptsLoss { reportLoss(attached) }
    // After a reconnect, the target does not report this loss again.
    if attached.isUnrelated { start.deletesAnyway = true }
    return try await relay.run { progress, compared in
      guard let content = progress.content else {
        try reportUnpublishedRound()
        return nil
      }
      position = progress.index
      start.acceptsLoss = false
      start.deletesAnyway = options.deletesAnyway
      failures = 0
      unpublishedRounds = 0
      loop.recovery = { [position] _ in "the mirror has caught up at source index \(position.rawValue)" }
      loop.succeeded()
      var result = MirrorResult(
        sourceIndex: progress.index, root: content.root, compared: compared, entriesTotal: content.entries,
        entriesChanged: progress.changed, expiringKeys: progress.deadlines,
        files: progress.files.map { ($0, progress.changedFiles) },
        bytesLogical: content.bytes, bytesReused: progress.bytesReused,
        version: progress.version > 0 ? progress.version : nil, hasMovedChannel: progress.hasMovedChannel,
        channel: subject.channel)
      link.addTotals(to: &result)
      let yields = link.state.update { [subject] state in
        state.sourceIndex = progress.index
        state.origin = relay.origin
        state.mayLose.remove(subject)
        if progress.hasMovedChannel { state.isLedgerDue = true }
        return state.yields
      }
      options.onRound(result)
      return follows && !yields ? nil : result
    }
  }

  private func undoAttach() async throws {
    guard case .progress(let progress) = try await target.detach(start), let undone = progress.attached else {
      return
    }
    options.onWarning("the target is unchanged, so snapshot \(undone.snapshot.rawValue) has been deleted")
  }

  /// A mirror that follows waits for the source's push to finish. It warns only if that takes long, since every push
  /// of an ordinary keyspace passes through this state.
  private mutating func reportUnpublishedRound() throws(ClientFailure) {
    let problem = "the source holds an unfinished push, so the target has published nothing"
    guard follows else {
      throw ClientFailure(.failed, "\(problem): complete the push, then mirror again")
    }
    unpublishedRounds += 1
    if unpublishedRounds == Self.quietRounds { loop.complain("\(problem); waiting for a complete one") }
  }

  /// Names the snapshot that the target has taken, if any.
  private func reportLoss(_ attached: MirrorMessage.Attached) {
    guard attached.snapshot > .zero else { return }
    link.state.withLock { $0.snapshot = $0.snapshot ?? attached.snapshot }
    let index = attached.snapshot.rawValue
    let place = "\(index)\(start.channel.map { ":\($0)" } ?? "")"
    let flags = ["--at", place, "--keyspace", "\(start.keyspace)", "--server", "\(target.address)"]
    let command = shellCommandLine(["streamdiff", "pull", "snapshot-\(index)"] + flags)
    options.onWarning(
      "snapshot \(index) keeps the target's former content, and `\(command)` copies it. The reason: "
        + printable(attached.loss.utf8))
  }
}

public import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// The choices of a mirror.
public struct MirrorOptions: Sendable {
  /// Keeps copying changes until the task is cancelled.
  public var follows: Bool
  /// Lets a comparison delete more than half of the target.
  public var deletesAnyway: Bool
  /// Takes a snapshot of the target, then overwrites writes that the source never received. It ends with the first complete round.
  public var acceptsLoss = false
  /// With `follows`, fails before the deletions of the last hour exceed half of the target. Otherwise they cause a warning.
  /// `deletesAnyway` turns both off.
  public var stopsOnMassDeletion = false
  /// Makes the target versioned, so that its readers see only complete rounds. The target remembers this.
  public var isAtomic = false
  /// Copies the version that this channel names, and moves the target's channel. Implies `isAtomic`.
  package var channel: VersionTag?
  /// Tunables to request from the source.
  public var requestedSettings: [Setting] = []
  /// Called after each round; at least once a second while both groups are available and the mirror keeps up.
  public var onRound: @Sendable (MirrorResult) -> Void = { _ in }
  /// Called with a problem that the mirror handles by trying again, with an accepted loss, and with a mass deletion.
  public var onWarning: @Sendable (String) -> Void = { _ in }

  public init(follows: Bool = false, deletesAnyway: Bool = false) {
    self.follows = follows
    self.deletesAnyway = deletesAnyway
  }
}

/// A complete round of a mirror. In a directory keyspace, entries are the records and pieces of files.
public struct MirrorResult: Sendable {
  /// The source index at which source and target have the same root and the same deadlines.
  public let sourceIndex: LogIndex
  public let root: Digest
  /// Whether the round compared Merkle trees. Otherwise it sent the net effect of the source's log.
  public let compared: Bool
  public let entriesTotal: Int
  /// The number of puts, deletes and changes of a deadline alone.
  public let entriesChanged: Int
  /// The number of keys that have a deadline.
  package let expiringKeys: Int
  /// Files and links: all of them, and those written or deleted. `nil` unless the target has counted those of a directory.
  package let files: (total: Int, changed: Int)?
  public let bytesLogical: Int
  /// Bytes that the target took from old values and renamed files.
  public let bytesReused: UInt64
  /// Socket bytes to and from the target since the mirror started. About as many cross the connection to the source.
  public let bytesSent: UInt64
  public let bytesReceived: UInt64
  /// The time since the mirror started.
  public let seconds: Double
  /// The target's snapshot from before an accepted loss.
  public let snapshot: LogIndex?
  /// The number of the target's version with this root; `nil` if the target is not versioned.
  public let version: UInt64?
  /// Whether the round has moved the target's channel to `version`.
  package let hasMovedChannel: Bool
}

extension StreamDiffClient {
  /// Makes a keyspace of `target`'s group equal to the one in this client's group. The target keyspace is read-only from
  /// then on, until `detachMirror`.
  ///
  /// With `follows`, this ends only by throwing: once attached, it waits for unavailable groups without a time limit.
  /// - Throws: `.refused` for a loop, a target with writes that the source never received, too many deletions, or a target
  ///   that was detached or taken over.
  @discardableResult
  public func mirror(
    _ keyspace: KeyspaceName = .default, to target: StreamDiffClient, options: MirrorOptions = MirrorOptions()
  ) async throws(ClientFailure) -> MirrorResult {
    try await mirror(keyspace, to: target, options: options, meter: SyncMeter())
  }

  package func mirror(
    _ keyspace: KeyspaceName, to target: StreamDiffClient, options: MirrorOptions, meter: SyncMeter
  ) async throws(ClientFailure) -> MirrorResult {
    var transfer = MirrorTransfer(keyspace, from: self, to: target, options: options, meter: meter)
    do { return try await transfer.run() } catch { throw ClientFailure(error) }
  }

  /// Makes a mirror's target in this client's group writable, and stops the mirror. Safe to repeat.
  /// - Returns: the source index of the last complete round; `nil` if there was none, or the keyspace is not a mirror.
  @discardableResult
  public func detachMirror(_ keyspace: KeyspaceName = .default) async throws(ClientFailure) -> LogIndex? {
    try await detachMirror(keyspace) { _ in }
  }

  /// - Parameter onWarning: called if the first copy was not complete.
  @discardableResult
  public func detachMirror(_ keyspace: KeyspaceName = .default, onWarning: (String) -> Void)
    async throws(ClientFailure) -> LogIndex?
  {
    guard case .progress(let progress) = try await detach(MirrorMessage.Start(keyspace, client: .random()))
    else { return nil }
    if progress.isUnfinished {
      onWarning(
        "the first copy of \(keyspace) was not complete: it may lack entries of the source, or keep old ones")
    }
    return progress.index > .zero ? progress.index : nil
  }

  fileprivate func detach(_ request: MirrorMessage.Start) async throws(ClientFailure) -> MirrorMessage {
    try await call("Mirror/Detach", MirrorMessage.start(request))
  }
}

/// Connects a source to a target, and again after each failure that another attempt may cure.
private struct MirrorTransfer {
  /// Failed attempts in a row after which a single copy gives up.
  private static let attempts = 5
  /// Unpublished rounds in a row that cause a warning.
  private static let quietRounds = 3

  private let source: StreamDiffClient
  private let target: StreamDiffClient
  private let options: MirrorOptions
  private let meter: SyncMeter
  private let began = ContinuousClock.now
  private let sentBefore: UInt64
  private let receivedBefore: UInt64
  private let deletions: MirrorDeletions?
  /// `nil` if the mirror follows a channel.
  private let tags: MirrorTags?
  private let loop: FollowLoop
  private var start: MirrorMessage.Start
  private var snapshot: LogIndex?
  /// The source index that the target last reported.
  private var position = LogIndex.zero
  private var failures = 0
  private var unpublishedRounds = 0
  private var hasWarnedOfOrdinaryTarget = false

  init(
    _ keyspace: KeyspaceName, from source: StreamDiffClient, to target: StreamDiffClient,
    options: MirrorOptions, meter: SyncMeter
  ) {
    self.source = source
    self.target = target
    self.options = options
    self.meter = meter
    loop = FollowLoop(.mirror, pauses: .reconnect, warn: options.onWarning)
    tags =
      options.channel == nil ? MirrorTags(of: source.versions(of: keyspace), warn: options.onWarning) : nil
    sentBefore = target.bytesSent
    receivedBefore = target.bytesReceived
    start = MirrorMessage.Start(keyspace, client: .random())
    start.deletesAnyway = options.deletesAnyway
    start.acceptsLoss = options.acceptsLoss
    start.carriesDeadlines = true
    start.channel = options.channel
    start.counts = options.follows && !options.deletesAnyway
    deletions =
      start.counts ? MirrorDeletions(stops: options.stopsOnMassDeletion, warn: options.onWarning) : nil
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
      if failure.reason == .tooManyDeletions, position == .zero { _ = try await target.detach(start) }
      if exchange(&acknowledgements, with: meter.appliedOperations.value) < acknowledgements {
        failures = 0
        loop.policy.pauses.reset()
      }
      failures += 1
      guard options.follows || failures < Self.attempts else { throw failure }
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
      start, from: source, to: target, meter: meter, deletions: deletions, isAtomic: options.isAtomic)
    (start.resumes, loop.policy.hasStarted) = (true, true)
    position = relay.position
    guard let attached = relay.attached else {
      if position == .zero { _ = try await target.detach(start) }
      throw ClientFailure(.refused, MirrorMessage.refusal(ofOutdated: "the target"))
    }
    if start.acceptsLoss { reportLoss(attached) }
    if relay.isSourceVersioned, !attached.isVersioned { warnOfOrdinaryTarget() }
    if relay.isSourceVersioned, !options.follows { await tags?.check() }
    var watching: Task<Void, Never>?
    if options.follows, let tags { watching = Task { await tags.watch(relay) } }
    defer { watching?.cancel() }
    return try await relay.run { progress, compared in
      guard let content = progress.content else {
        try reportUnpublishedRound()
        return nil
      }
      position = progress.index
      start.acceptsLoss = false
      failures = 0
      unpublishedRounds = 0
      loop.recovery = { [position] _ in "the mirror has caught up at source index \(position.rawValue)" }
      loop.succeeded()
      let result = MirrorResult(
        sourceIndex: progress.index, root: content.root, compared: compared, entriesTotal: content.entries,
        entriesChanged: progress.changed, expiringKeys: progress.deadlines,
        files: progress.files.map { ($0, progress.changedFiles) },
        bytesLogical: content.bytes, bytesReused: progress.bytesReused,
        bytesSent: target.bytesSent - sentBefore, bytesReceived: target.bytesReceived - receivedBefore,
        seconds: began.duration(to: .now).seconds, snapshot: snapshot,
        version: progress.version > 0 ? progress.version : nil, hasMovedChannel: progress.hasMovedChannel)
      options.onRound(result)
      return options.follows ? nil : result
    }
  }

  private mutating func warnOfOrdinaryTarget() {
    guard !exchange(&hasWarnedOfOrdinaryTarget, with: true) else { return }
    options.onWarning(
      "the source is versioned and the target is not, so readers of the target can see a partly copied version: "
        + "--atomic prevents that")
  }

  /// A mirror that follows waits for the source's push to finish. It warns only if that takes long, since every push
  /// of an ordinary keyspace passes through this state.
  private mutating func reportUnpublishedRound() throws(ClientFailure) {
    let problem = "the source holds an unfinished push, so the target has published nothing"
    guard options.follows else {
      throw ClientFailure(.failed, "\(problem): complete the push, then mirror again")
    }
    unpublishedRounds += 1
    if unpublishedRounds == Self.quietRounds { loop.complain("\(problem); waiting for a complete one") }
  }

  /// Names the snapshot that the target has taken, if any.
  private mutating func reportLoss(_ attached: MirrorMessage.Attached) {
    guard attached.snapshot > .zero else { return }
    snapshot = snapshot ?? attached.snapshot
    let index = attached.snapshot.rawValue
    let place = "\(index)\(start.channel.map { ":\($0)" } ?? "")"
    let flags = ["--at", place, "--keyspace", "\(start.keyspace)", "--server", "\(target.address)"]
    let command = shellCommandLine(["streamdiff", "pull", "snapshot-\(index)"] + flags)
    options.onWarning(
      "snapshot \(index) keeps the target's former content, and `\(command)` copies it. The reason: "
        + printable(attached.loss.utf8))
  }
}

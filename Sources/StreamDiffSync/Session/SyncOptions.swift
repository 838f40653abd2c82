public import StreamDiffCore
import Synchronization

/// A caller's choices for a session.
public struct SyncOptions: Sendable {
  /// What a sender does with keys that only the receiver has.
  public enum Deletions: Hashable, Sendable {
    /// Refuses to delete over half of what the receiver has (`DeletionGuard`).
    case guarded
    case allowed
    /// Leaves them: the receiver then ends with more than the source has.
    case none
  }

  /// The order in which a sender brings the operations of a round.
  public enum Order: Hashable, Sendable {
    /// Content before the record that names it, deletions last (`SyncSource.sorter`): for a keyspace.
    case contentFirst
    /// A record before its content, deletions as they are found: for a receiver that builds files.
    case byKey
  }

  public var keyspace: KeyspaceName
  /// `nil`: whatever the other side has.
  public var kind: KeyspaceKind?
  /// The session, and what its connections so far leave to the next.
  public private(set) var resumeState: ResumeState
  public var session: SessionID {
    get { resumeState.id }
    set { resumeState = ResumeState(newValue) }
  }
  /// How the session adapts; the same over all its connections.
  public var tuning = SessionTuning()
  /// Counts what the session does: read it for progress.
  public var meter = SyncMeter()
  /// Sender: each put has its key's deadline, and a receiver that does not agree is refused. Receiver: it agrees.
  /// `DeadlineTransfer` also copies the deadlines of unchanged values.
  package var carriesDeadlines = false
  package var handshake = Handshake()

  // MARK: Receiver

  /// Whether this side deletes keys at their deadlines. It then sends its clock, and creates no key that is due.
  package var expiresKeys = false
  /// For a mirror's target, which expires nothing: the sender deletes the keys that are due here, but its guard does not count them.
  package var marksDueKeys = false
  package var clock: @Sendable () -> KeyDeadline = { .now }
  /// Called with the sink's content once it is open, before this side's hello. An error ends the session.
  package var onOpen: (@Sendable (any SyncContent) async throws -> Void)?
  /// The version that the sink has published, and its log index, for the result of each seal.
  package var published: @Sendable () -> (version: PublishedVersion, index: LogIndex)? = { nil }

  // MARK: Sender

  /// Only finds what differs, and hands it to `onPlan`.
  public var isCompareOnly = false
  /// With `isCompareOnly`: does not look into what only the receiver has, which then costs next to nothing.
  public var ignoresExtraEntries = false
  public var deletions = Deletions.guarded
  /// Deletes only what has the name of something else in the source, such as a directory that has become a file. For a source
  /// that could not be read completely.
  public var sparesOthers = false
  /// One for all sessions of a push.
  public var deletionGuard = DeletionGuard()
  /// One for all pushes of a continuous copy.
  var deletionTally: DeletionTally?
  /// Lets the guard pair deleted files with their successors.
  var retainedSizes: UnrelatedFiles.RetainedSizes?
  var succession: FileSuccession.Scope = .push
  /// The source is one file, which may replace its predecessor under another name. See `ChangePlan.isTargetOneFile`.
  var replacesPredecessor: Bool { succession == .releaseOfOneFile }
  public var order = Order.contentFirst
  /// Paths that are left as they are at the receiver; the source lacks them.
  public var exclusions = Exclusions.none
  /// Name of this writer of the keyspace, for other pushes.
  public var writer = ""
  /// Replaces what the receiver has, even if another writer has changed it meanwhile.
  public var overwrites = false
  /// Called with the operations about to be sent, or the differences found, as they are found. A key may come again in a
  /// later round: somebody else has changed it meanwhile.
  public var onPlan: (@Sendable (_ round: Int, _ operations: [PlannedOperation]) -> Void)?
  /// Called at the end of a round's comparison, with the content that the receiver has under other names.
  var onRenames: (@Sendable (Renames) -> Void)?
  /// Called with each batch of operations before it is sent, which is after the deletion guard has passed.
  package var onSend: (@Sendable ([PlannedOperation]) -> Void)?
  /// `onPlan` needs only paths and kinds of change. Without this, a session with `onPlan` fetches the full key and digest
  /// of every entry that it replaces or deletes.
  package var plansPathsOnly = false
  /// A fixed size of block hashes. Tests provoke collisions with it.
  package var blockHashBytes: Int?
  /// Called with the receiver's log index at which a round compares. Its operations replace what was there then.
  public var onCompare: (@Sendable (LogIndex) -> Void)?
  /// Shares the sending rate among all sessions that have the same governor.
  public var governor = SendGovernor()
  /// Reports a congestion control that was set for this side and that the system refuses.
  public var refusals: CongestionRefusals?
  /// Called with every input and decision of the controller.
  public var trace: AdaptationTrace?
  /// Operations in key order that replace the first comparison.
  package var knownChanges: [PlannedOperation]?
  /// See `SyncSender.Configuration.greetsFirst`.
  var greetsFirst: Bool = false
  /// A copy of what the receiver probably has. If so, a patch replaces the first comparison.
  package var base: PushBase?
  /// The number of the version from which a release may reuse files. See `PushPlan.Delivery.approved`.
  package var donor: UInt64?
  /// Receiver: called before the session waits until its sink has applied all runs. No further run comes until then.
  package var willAwaitSink: (@Sendable () async -> Void)?
  /// Where the session keeps temporary files.
  package var spool: SpoolSpace = .temporary
  /// See `PullRequest.follows`.
  var follows: Bool = false
  /// Replaces the source's tree and the comparison.
  var feed: OperationFeed?
  /// What a push asks of a versioned keyspace. Without it, such a keyspace refuses the session.
  package var publish: PublishRequest?
  /// Called before the last chunk of a round and the last frame of a patch, which may publish. An error ends the session.
  var beforeSeal: (@Sendable () async throws -> Void)?
  /// With `isCompareOnly`: sends `publish` all the same, so that the server checks the compared version for known damage.
  var checksDamage: Bool = false
  /// What the receiver has asked for, if this side follows it.
  package var pullRequest: PullRequest?
  /// Sends a file's new pieces in file order even where no codec or delta gains from it.
  package var keepsFileOrder = false
  /// See `ChangeList.hasOwnLayout`.
  var hasOwnLayout: Bool = false
  /// Sender: what earlier sessions with the receiver's host have found.
  package var knownLink: KnownLink?
  /// A controller that outlives the session (`SessionSeries`).
  var sharedAdaptation: SenderAdaptation?
  /// In a session on `NAME@deadlines`: the source of `NAME`. The session leaves all other keys alone.
  var deadlinesOwner: (any SyncContent)?
  /// In such a session: called before `onPlan` with the operations that set a deadline which has passed.
  var onDue: (@Sendable ([PlannedOperation]) -> Void)?

  // MARK: Client

  /// Paths that the server leaves out of its content.
  public var exclusionsThere = Exclusions.none
  /// The mark at which a member of the group is to send its content; zero: as it is now.
  package var mark = LogIndex.zero

  public init(keyspace: KeyspaceName, kind: KeyspaceKind?, session: SessionID) {
    (self.keyspace, self.kind) = (keyspace, kind)
    resumeState = ResumeState(session)
  }

  /// A new session that lists the differences in key order, and has no limit for deletions.
  static func comparison(with keyspace: KeyspaceName, kind: KeyspaceKind?, ignoresExtraEntries: Bool)
    -> SyncOptions
  {
    var options = SyncOptions(keyspace: keyspace, kind: kind, session: .random())
    options.isCompareOnly = true
    options.ignoresExtraEntries = ignoresExtraEntries
    options.deletions = .allowed
    options.order = .byKey
    return options
  }

  /// Makes these options those of another connection of an earlier session.
  mutating func continueSession(of earlier: SyncOptions) { resumeState = earlier.resumeState }
}

/// Counters of a session, read from anywhere while it runs.
public final class SyncMeter: Sendable {
  public let plannedOperations = Count()
  /// Bytes of keys and values.
  public let plannedBytes = Count()
  /// Operations sent or received, and their bytes before and after compression.
  public let operations = Count()
  public let plainBytes = Count()
  public let payloadBytes = Count()
  /// Bytes of new values that did not travel, because the receiver took them from old versions or renamed files.
  public let reusedBytes = Count()
  public let appliedOperations = Count()
  public let conflicts = Count()
  /// Times that the sender's report showed another chunk size, and another codec or level.
  package let chunkChanges = Count()
  package let encodingChanges = Count()
  package let stage = StageMeter()
  /// Messages received.
  let messages = Count()
  /// The part of `reusedBytes` that `plainBytes` includes too.
  private let patchedBytes: Count = Count()
  private let currentRound = Atomic<Int>(1)
  private let flight = Atomic<Int>(0)
  private let currentReport = Mutex<AdaptationReport?>(nil)
  private let start = ContinuousClock.now
  private let summary: Mutex<ControllerSummary> = Mutex(ControllerSummary())
  private let negotiated: Mutex<AdaptationSettings?> = Mutex(nil)
  private let reportListener = SharedClosure<@Sendable (AdaptationReport) -> Void>()
  private let latest = Mutex<(hello: Hello?, deadlines: DeadlineSummary?)>((nil, nil))

  public init() {}

  /// Bytes of operations so far, whether they travelled or were reused.
  package var rebuiltBytes: UInt64 { plainBytes.value + reusedBytes.value }

  /// A number that changes while the session makes progress.
  var progress: UInt64 {
    [plannedOperations, operations, payloadBytes, appliedOperations, messages].reduce(0) { $0 &+ $1.value }
  }

  public var round: Int { currentRound.load(ordering: .relaxed) }
  func begin(round: Int) { currentRound.store(round, ordering: .relaxed) }

  /// Plain bytes sent and not acknowledged.
  public var bytesInFlight: Int { flight.load(ordering: .relaxed) }
  func update(bytesInFlight: Int) { flight.store(bytesInFlight, ordering: .relaxed) }

  /// The peer's hello in the latest call. It describes the content that the session reads or replaces.
  package var peer: Hello? { latest.withLock { $0.hello } }
  func update(peer: Hello?) {
    latest.withLock { $0 = (peer, peer?.deadlines) }
    if peer != nil { summary.withLock { $0.begin(now: .now - start) } }
  }

  /// From the peer's latest hello or seal; `nil` if it has no deadlines.
  var peerDeadlines: DeadlineSummary? { latest.withLock { $0.deadlines } }
  func update(peerDeadlines: DeadlineSummary?) { latest.withLock { $0.deadlines = peerDeadlines } }

  /// How the sender sends; `nil` before it has said so.
  public var report: AdaptationReport? { currentReport.withLock { $0 } }
  func update(report: AdaptationReport) {
    summary.withLock { $0.add(report, now: .now - start) }
    reportListener.current?(report)
    guard let last = currentReport.withLock({ exchange(&$0, with: report) }) else { return }
    if last.chunk != report.chunk { chunkChanges.add(1) }
    if last.encoding != report.encoding { encodingChanges.add(1) }
  }

  /// Replaces the listener that gets each report, on any thread.
  package func onReport(_ listener: @escaping @Sendable (AdaptationReport) -> Void) {
    reportListener.set(listener)
  }

  /// Counts a chunk that travels.
  func count(travelling chunk: Chunk) {
    payloadBytes.add(chunk.payload.count)
    summary.withLock { $0.add(chunk: chunk.header.codec, bytes: chunk.payload.count, now: .now - start) }
  }

  /// Counts as reused what a pull has written from its patches beyond their size.
  func countDecodedPatches() {
    let bytes = max(0, Int(plainBytes.value) - Int(payloadBytes.value))
    reusedBytes.add(bytes)
    patchedBytes.add(bytes)
  }

  /// A sender's settings after its receiver's requests; `nil` before the receiver's hello.
  var negotiatedSettings: AdaptationSettings? {
    get { negotiated.withLock { $0 } }
    set { negotiated.withLock { $0 = newValue } }
  }

  var controllerFigures: ControllerFigures {
    summary.withLock { $0 }.figures(
      contentBytes: rebuiltBytes - patchedBytes.value, payloadBytes: payloadBytes.value, now: .now - start)
  }
}

/// The result of a session, with what one connection of it carried.
public struct SyncReport: Sendable {
  public var outcome: SyncOutcome
  /// Operations sent or received.
  public var operations: Int
  public var conflicts: Int
  /// Operation bytes before and after compression.
  public var plainBytes: Int
  public var payloadBytes: Int
  /// Whether the receiver's `Handshake` has ended the call before any write.
  package internal(set) var hasLeft = false
}

/// One StreamDiff session from hello to the end, over any transport: the server's handler and the client run the same
/// code.
public enum SyncSession {
  /// Makes the receiver equal to `source`, or only compares.
  /// - Parameter opening: the receiver's hello, where it has been read already.
  /// - Throws: `SyncProtocolError`, `SyncLocalError`, what the source throws, or what the transport throws.
  public static func runSender(
    source: some SyncSource, over transport: some SyncTransport, options: SyncOptions, pool: ReadPool,
    opening: SyncMessage? = nil
  ) async throws -> SyncReport {
    let session = SenderSession(source: source, transport: transport, options: options, pool: pool)
    return try await report(of: options.meter) { try await session.run(opening: opening) }
  }

  /// Brings what the sender sends into `sink`.
  /// - Parameter opening: the sender's hello, where it has been read already.
  /// - Throws: `SyncProtocolError`, `SyncLocalError`, what the sink throws, or what the transport throws.
  public static func runReceiver(
    sink: some SyncSink, over transport: some SyncTransport, options: SyncOptions, pool: ReadPool,
    opening: SyncMessage? = nil
  ) async throws -> SyncReport {
    var sender: Hello?
    if case .hello(let hello) = opening { sender = hello }
    let start = try await sink.open(for: sender)
    try await options.onOpen?(start.content)
    let session = ReceiverSession(
      sink: sink, opening: start, sender: sender, transport: transport, options: options, pool: pool)
    var report = try await report(of: options.meter) { try await session.run(opening: opening) }
    report.hasLeft = session.hasLeft
    return report
  }

  /// - Parameter meter: may have counted earlier connections too.
  private static func report(
    of meter: SyncMeter, _ run: () async throws -> SyncOutcome
  ) async throws -> SyncReport {
    let before = [meter.operations, meter.plainBytes, meter.payloadBytes].map(\.value)
    let outcome = try await run()
    let conflicts: UInt64 =
      switch outcome {
      case .sealed(_, _, let conflicts), .differs(_, _, let conflicts): conflicts
      case .equal, .compared: 0
      }
    return SyncReport(
      outcome: outcome, operations: Int(meter.operations.value - before[0]),
      conflicts: Int(clamping: conflicts), plainBytes: Int(meter.plainBytes.value - before[1]),
      payloadBytes: Int(meter.payloadBytes.value - before[2]))
  }
}

extension SyncOutcome {
  package var position: SyncPosition {
    switch self {
    case .equal(let position), .compared(let position, _): position
    case .sealed(let position, _, _), .differs(let position, _, _): position
    }
  }
}

extension SessionID {
  /// Names a new session.
  public static func random() -> SessionID {
    var random = SystemRandomNumberGenerator()
    return SessionID(using: &random)
  }
}
